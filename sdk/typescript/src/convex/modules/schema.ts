/** Stands in for `notusbase-modules/queue/schema`. */

/** Empty, because the server stores the tasks. */
export const queueTables = {}
