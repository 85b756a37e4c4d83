// The pinned pg-boss, for programs outside this package.

export { PgBoss as Reference } from 'pg-boss'
