//! Tests that frequent queries keep their plans regardless of table statistics.

use std::collections::HashMap;
use std::sync::LazyLock;

use millpond_test_postgres::Cluster;

use crate::session::preparation;
use crate::write::{chunks, dedup, messages, one_row, one_statement, queues};
use crate::{external, job_ranges, job_scans, reader, scan, sweep, watcher, write};

/// Statements that scan an index over a whole environment, but read no more rows than they return.
const WALKS: &[&str] = &[scan::EXPIRY, scan::UPLOADS];

/// Every part that can be joined, as it is for many rows and for one.
static JOINED: LazyLock<[String; 2]> = LazyLock::new(|| {
    let for_one =
        |sql| one_row::FORMS.iter().find(|(own, _)| *own == sql).map_or(sql, |(_, form)| form.as_str());
    [one_statement::PARTS, one_statement::PARTS.map(for_one)].map(|parts| one_statement::join(&parts))
});

/// Statements that may use the expiry indexes, which span all queues.
const BY_EXPIRY: &[&str] = &[scan::DEDUP_EXPIRY, scan::EXPIRY, scan::EXPIRY_AFTER];

const STATEMENTS: &[&str] = &[
    job_ranges::JOB_ENTRIES,
    job_ranges::BY_ID,
    job_ranges::BY_ORDER,
    job_ranges::LISTED,
    reader::CHUNK,
    reader::CONTENTS,
    reader::DEDUP,
    reader::DELIVERIES,
    reader::PROGRESS,
    scan::DEDUP_EXPIRY,
    scan::DUE,
    scan::DUE_AFTER,
    scan::EXPIRY,
    scan::EXPIRY_AFTER,
    scan::READY,
    scan::READY_AFTER,
    scan::UPLOADS,
    write::END_CLAIMS,
    write::FENCE,
    write::RELEASE_CLAIMS,
    write::TAKE_EXTERNAL,
    reader::COMMIT_NUMBER,
    messages::COPY_CHUNKS,
    messages::COPY_MESSAGES,
    chunks::REMOVE_CHUNKS,
    dedup::REMOVE_DEDUP,
    messages::REMOVE_DELIVERIES,
    chunks::REMOVE_UPLOADS,
    messages::UPDATE_DELIVERIES,
    messages::UPDATE_JOBS,
    queues::CLEAR_SEGMENTS,
    queues::REMOVE_QUEUES,
    queues::REMOVE_RECORDS,
    queues::REMOVE_RUNS,
    queues::REMOVE_SEGMENTS,
    queues::PUT_COUNTERS,
    queues::PUT_LOW_WATER,
    queues::PUT_RUNS,
    external::CLAIM,
    external::CLAIMED,
    external::PAGE,
    external::REORDER_EARLY_CANCELS,
    external::EARLIER,
    external::REACHED,
    external::REST,
    external::SIZE,
    external::STORE_REACH,
    sweep::MARK,
    sweep::REMOVE,
    watcher::POLL,
    watcher::WAITING,
];

/// The statements that merge queues, and so have to sort, with the index from which each takes its candidates.
static MERGES: [(&LazyLock<String>, &str); 6] = [
    (&job_scans::BY_ID, "message_job_id"),
    (&job_scans::LAST_FINISHED, "delivery_due"),
    (&job_scans::NEWEST, "message_job_order"),
    (&job_scans::NOT_READY, "delivery_due"),
    (&job_scans::OLDEST, "message_job_order"),
    (&job_scans::READY, "delivery_ready"),
];

/// Returns the scans of a merge that seek neither a queue in its index nor one delivery.
fn merge_faults(plan: &str, index: &str) -> Vec<String> {
    let is_bad = |(scan, condition): &(&str, &str)| {
        let seeks = |index, key| scan.contains(&format!("using {index} ")) && condition.contains(key);
        (scan.contains(" on delivery") || scan.contains(" on message"))
            && !seeks(index, "queue = n")
            && !seeks("delivery_pkey", "(sequence = ")
    };
    plan.lines()
        .zip(plan.lines().skip(1).chain([""]))
        .filter(is_bad)
        .map(|(scan, _)| scan.to_owned())
        .collect()
}

/// Counts a statement's parameters.
fn parameters(statement: &str) -> usize {
    (1..).take_while(|number| statement.contains(&format!("${number}"))).count()
}

/// The columns of each index, in order.
type Indexes = HashMap<String, Vec<String>>;

fn indexes(cluster: &Cluster, database: &str) -> Indexes {
    let sql = "select c.relname, string_agg(pg_get_indexdef(i.indexrelid, n, true), ',' order by n) from pg_index i \
         join pg_class c on c.oid = i.indexrelid cross join generate_series(1, i.indnkeyatts) n \
         where c.relnamespace = 'millpond'::regnamespace group by 1";
    let rows = cluster.sql(database, sql).expect("the server runs");
    let columns = |columns: String| columns.split(',').map(|column| bare(column).to_owned()).collect();
    rows.into_iter()
        .map(|row| {
            let [name, keys] = row.try_into().expect("two columns");
            (name.expect("a name"), columns(keys.expect("an index has columns")))
        })
        .collect()
}

fn bare(column: &str) -> &str {
    column.trim_matches(['(', ')'])
}

/// Returns the columns in one term of an index condition, and whether it is a row comparison that sets an
/// upper bound.
fn conditioned(part: &str) -> (Vec<&str>, bool) {
    let part = part.trim_start_matches('(');
    let operator = [" <= ", " >= ", " = ", " < ", " > "].into_iter().find(|operator| part.contains(operator));
    let left = operator.and_then(|operator| part.split(operator).next()).unwrap_or(part);
    match left.strip_prefix("ROW(") {
        Some(row) => {
            (bare(row).split(", ").collect(), operator.is_some_and(|operator| operator.contains('<')))
        }
        None => (vec![bare(left)], false),
    }
}

/// Returns whether an index scan reads more rows than it returns: it skips an index column, or does not stop
/// where the condition does. A row comparison stops a scan only by its first column.
fn walks_too_far(indexes: &Indexes, scan: &str, condition: &str) -> bool {
    let Some(index) = scan.split(" using ").nth(1).and_then(|rest| rest.split(' ').next()) else {
        return false;
    };
    let parts: Vec<_> = condition.split(" AND ").map(conditioned).collect();
    let used: Vec<_> = parts.iter().flat_map(|(columns, _)| columns).copied().collect();
    let mut gap = false;
    let leaves_out = indexes[index].iter().any(|column| {
        gap |= !used.contains(&column.as_str());
        gap && used.contains(&column.as_str())
    });
    leaves_out || parts.iter().any(|(_, is_bound)| *is_bound)
}

/// Returns the lines of a plan that show it reading unneeded rows.
fn faults(statement: &str, plan: &str, indexes: &Indexes) -> Vec<String> {
    let walks = WALKS.contains(&statement);
    let lines: Vec<_> = plan.lines().map(str::trim).collect();
    let is_bad = |(number, line): (usize, &&str)| {
        // These scans read only the newest row.
        let newest = ["head_pkey", "intake_reach_pkey"].map(|key| format!("Index Scan Backward using {key}"));
        let is_newest = number > 0 && newest.iter().any(|scan| lines[number - 1].contains(scan));
        let too_far = number > 0
            && line
                .strip_prefix("Index Cond: (")
                .is_some_and(|condition| walks_too_far(indexes, lines[number - 1], condition));
        too_far
            || ["Seq Scan", "Join Filter", "Sort", "Bitmap", "Hash", "Merge"]
                .iter()
                .any(|bad| line.contains(bad))
            || (*line == "Index Cond: (environment = $1)" && !walks && !is_newest)
            || (line.contains("_expiry on ") && !BY_EXPIRY.contains(&statement))
            || (line.starts_with("Filter:")
                && !is_of_one_row(statement)
                // The fence of a joined statement.
                && *line != "Filter: (epoch = $2)"
                // This filter applies only to the requested transactions.
                && !line.starts_with("Filter: pg_visible_in_snapshot(")
                && *line != "Filter: (place IS NULL)")
    };
    let found = lines.iter().enumerate().filter(|line| is_bad((line.0, line.1)));
    found.map(|(_, line)| (*line).to_owned()).collect()
}

/// Returns whether a statement's filters apply only to a row found by key, or to the rows of one page.
fn is_of_one_row(statement: &str) -> bool {
    [
        external::CLAIM,
        external::REORDER_EARLY_CANCELS,
        sweep::MARK,
        watcher::WAITING,
        write::FENCE,
        write::TAKE_EXTERNAL,
    ]
    .contains(&statement)
}

fn check(cluster: &Cluster, database: &str, state: &str) {
    let indexes = indexes(cluster, database);
    let mut bad = Vec::new();
    let forms = one_row::FORMS.iter().map(|(_, form)| form).chain(&*JOINED).map(String::as_str);
    for statement in
        STATEMENTS.iter().copied().chain(forms).chain(MERGES.iter().map(|(merge, _)| merge.as_str()))
    {
        let nothing = vec!["null"; parameters(statement)].join(", ");
        let asked = format!(
            "{}; prepare asked as {statement}; explain (costs off) execute asked({nothing})",
            preparation("millpond")
        );
        let rows = cluster.sql(database, &asked).expect("it can be planned");
        let plan: Vec<_> = rows.into_iter().filter_map(|row| row.into_iter().next().flatten()).collect();
        let plan = plan.join("\n");
        assert!(plan.contains("Scan") || plan.contains("Result"), "{statement}\n{plan}");
        let found = match MERGES.iter().find(|(merge, _)| merge.as_str() == statement) {
            Some((_, index)) => merge_faults(&plan, index),
            None => faults(statement, &plan, &indexes),
        };
        if !found.is_empty() {
            bad.push(format!("{state}: {statement}\n{plan}\n{found:?}\n"));
        }
    }
    assert!(bad.is_empty(), "{}", bad.join("\n"));
}

/// Inserts rows for one environment into each table that grows.
const FILL: &str = "\
    insert into delivery select 1, n, 0, n % 6, 0, false, n, n, n, n, 1, 0, 0, n, n, n, n, null, null, null, 1, 0, null, 0, \
        n % 6 < 2, md5(n::text)::uuid, null, n, n \
        from generate_series($from, $to) n; \
    insert into message select 1, n, '{}', 0, 0, 0, '', null, md5(n::text)::uuid, 0, n from generate_series($from, $to) n; \
    insert into dedup select 1, n, n::text, '', n, n, 1, 1, null, n from generate_series($from, $to) n; \
    insert into chunk select 1, n, 0, '' from generate_series($from, $to) n; \
    insert into upload select 1, n, 1 from generate_series($from, $to) n; \
    insert into head (environment, commit_seq) select 1, n from generate_series($from, $to) n; \
    insert into counters select 1, 1, n, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, n from generate_series($from, $to) n; \
    insert into low_water select 1, 1, 1, 0, false, n, n, n from generate_series($from, $to) n; \
    insert into segment select 1, 0, n, '' from generate_series($from, $to) n; \
    insert into run select 1, 0, n, n, n from generate_series($from, $to) n; \
    insert into record select 1, 'job/' || n, '' from generate_series($from, $to) n; \
    insert into settlement select 1, n, n, true, null from generate_series($from, $to) n; \
    insert into intake (id, environment, transaction, kind) select n, 1, '1', 1 from generate_series($from, $to) n";

const EMPTY: &str = "\
    delete from delivery; delete from message; delete from dedup; delete from chunk; delete from upload; delete from head; \
    delete from counters; delete from low_water; delete from segment; delete from run; delete from settlement; delete from intake; \
    delete from record";

#[test]
fn plans_do_not_depend_on_table_statistics() {
    let cluster = Cluster::start_with(&[("autovacuum", "off")]).expect("PostgreSQL is installed");
    let url = cluster.create_database("planned").expect("the server runs");
    let factory = crate::PostgresFactory::open(&url, crate::PostgresSettings::default()).expect("it opens");
    drop(factory);
    let sql = |text: &str| {
        cluster.sql("planned", &format!("set search_path = millpond; {text}")).expect("the server runs");
    };
    let fill = |from: u64, to: u64| {
        sql(&FILL.replace("$from", &from.to_string()).replace("$to", &to.to_string()));
    };
    check(&cluster, "planned", "new");
    sql("analyze");
    check(&cluster, "planned", "analyzed when it was empty");
    fill(1, 1);
    sql("analyze");
    check(&cluster, "planned", "analyzed with one row");
    fill(2, 20_000);
    check(&cluster, "planned", "grown since");
    sql("analyze");
    check(&cluster, "planned", "analyzed with many rows");
    // Afterwards the tables are small, but their indexes are not.
    sql(EMPTY);
    cluster.sql("planned", "vacuum (analyze)").expect("the server runs");
    check(&cluster, "planned", "emptied");
    fill(1, 20_000);
    check(&cluster, "planned", "filled again");
}
