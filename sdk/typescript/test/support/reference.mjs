// The pinned pg-boss, for programs outside this package. It needs the Node of node22.mjs.

export { PgBoss as Reference } from 'pg-boss'
