/** Stands in for `convex/_generated/api`. */

export { anyApi as api, anyApi as internal } from 'convex/server'
