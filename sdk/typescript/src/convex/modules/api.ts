/** Stands in for `convex/_generated/api`. */

import { componentsGeneric } from 'convex/server'

export { anyApi as api, anyApi as internal } from 'convex/server'

/** Lets a module that uses a component load, so that its other functions run. */
export const components: object = componentsGeneric()
