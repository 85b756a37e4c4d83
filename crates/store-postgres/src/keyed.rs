//! SQL for key lookups whose plan does not depend on table statistics.
//!
//! Just after a table was empty, its row estimate can be wrong by orders of magnitude, and a join against a
//! list of keys may scan the whole environment on every commit. These forms allow only one plan: each key is
//! looked up separately (`offset 0` stops the subquery from being flattened into a join) and the row is
//! written by `ctid`.

/// A `from` clause that joins a table as `t`, with one lookup per key. `$keys` is a list of keys, such as
/// `unnest($2::bigint[]) n(sequence)`.
macro_rules! lookup {
    ($keys:literal, $table:literal, $condition:literal) => {
        concat!(
            $keys,
            " cross join lateral (select t.* from ",
            $table,
            " t where t.environment = $1 and ",
            $condition,
            " offset 0) t"
        )
    };
}

/// Deletes rows of a table by their keys.
macro_rules! delete_keyed {
    ($table:literal, $keys:literal, $condition:literal) => {
        concat!(
            "delete from ",
            $table,
            " where ctid = any(array(select t.place from ",
            $keys,
            " cross join lateral (select t.ctid as place from ",
            $table,
            " t where t.environment = $1 and ",
            $condition,
            " offset 0) t))"
        )
    };
}

/// Upserts rows that almost every commit rewrites. `$arrays` supplies `$columns`: the table's columns in
/// order, without `environment` and the final `written`, which is set to `$commit`. The newest version is
/// found without scanning the dead ones, which accumulate while any transaction is open
/// (`migrations/0001_tables.sql`).
macro_rules! put_newest {
    ($table:literal, $arrays:literal, $columns:literal, $condition:literal, $set:literal, $commit:literal) => {
        concat!(
            "with placed as (select n.*, (select t.ctid from ",
            $table,
            " t where t.environment = $1 and ",
            $condition,
            " order by t.written desc limit 1) as place from unnest(",
            $arrays,
            ") n(",
            $columns,
            ")), replaced as (update ",
            $table,
            " c set ",
            $set,
            ", written = ",
            $commit,
            " from placed n where c.ctid = n.place) insert into ",
            $table,
            " (environment, ",
            $columns,
            ", written) select $1, ",
            $columns,
            ", ",
            $commit,
            " from placed where place is null"
        )
    };
}

pub(crate) use {delete_keyed, lookup, put_newest};
