/** The version in package.json, which a bundled copy of the SDK cannot read. */
export const VERSION = '0.6.0'
