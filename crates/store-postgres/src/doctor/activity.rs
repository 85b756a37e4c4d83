//! Checks what changes from minute to minute: latency, clocks, old transactions and the servers that hold a lease.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use millpond_rules::limits::CLOCK_SKEW_MAX;
use millpond_store::StoreError;
use tokio_postgres::{Row, SimpleQueryMessage};

use super::{CONTEXT, Finding, Findings, no_result, or_passed, setup};
use crate::presence::clock::SKEW_WARNING;
use crate::presence::{FREE_AFTER, OVERDUE_AFTER, has_ended};
use crate::row::get;
use crate::session::{Session, quoted};
use crate::upkeep::blockers::{AGE_MIN, OLDEST};

/// The number of round trips measured. The shortest counts, because a busy host only adds delay.
const SAMPLES: usize = 5;
const ROUND_TRIP_WARNING: Duration = Duration::from_millis(5);
/// A transaction whose start is hidden counts as old once this many have followed it.
const LATER_TRANSACTIONS_WARNING: i32 = 10_000;
/// The migration that creates `relay_server`.
const RELAY_MIGRATION: i32 = 10;

pub(super) fn round_trip_and_clock(session: &Session) -> Findings {
    let samples = (0..SAMPLES).map(|_| sample(session)).collect::<Result<Vec<_>, _>>()?;
    let (round_trip, ahead) = samples.into_iter().min_by_key(|sample| sample.0).ok_or_else(no_result)?;
    Ok(vec![judge_round_trip(round_trip), judge_clock(ahead, round_trip)])
}

/// Returns the round-trip time, and the seconds by which the database's clock is ahead.
fn sample(session: &Session) -> Result<(Duration, f64), StoreError> {
    let (sent, host) = (Instant::now(), SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
    // Preparing a statement would take a second round trip.
    let query = session.client().simple_query("select extract(epoch from clock_timestamp())");
    let (messages, round_trip) = (session.wait(query, CONTEXT)?, sent.elapsed());
    let database = messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0)?.parse::<f64>().ok(),
        _ => None,
    });
    Ok((round_trip, database.ok_or_else(no_result)? - (host + round_trip / 2).as_secs_f64()))
}

fn judge_round_trip(round_trip: Duration) -> Finding {
    let millis = round_trip.as_secs_f64() * 1_000.0;
    let detail = format!(
        "{millis:.1} ms to the database; a forwarded call takes four round trips more than the owner's"
    );
    if round_trip < ROUND_TRIP_WARNING {
        return Finding::ok("round_trip", detail);
    }
    Finding::warning(
        "round_trip",
        detail,
        "run the application in the database's region, and send in batches or concurrently",
    )
}

fn judge_clock(ahead_seconds: f64, round_trip: Duration) -> Finding {
    let (skew, direction) = (ahead_seconds.abs(), if ahead_seconds < 0.0 { "behind" } else { "ahead of" });
    let detail = format!("the database's clock is {skew:.1} s {direction} this host's");
    let exceeds = |limit: Duration| skew > (limit + round_trip / 2).as_secs_f64();
    let remedy = "synchronise both clocks with NTP; delays and schedules follow the database's";
    if exceeds(CLOCK_SKEW_MAX) {
        Finding::error("clock", format!("{detail}, so a server may refuse to open its environments"), remedy)
    } else if exceeds(SKEW_WARNING) {
        Finding::warning("clock", detail, remedy)
    } else {
        Finding::ok(
            "clock",
            format!("the database's clock is within {} s of this host's", SKEW_WARNING.as_secs()),
        )
    }
}

pub(super) fn vacuum(session: &Session) -> Findings {
    let mut problems = setup::warn_if_off(session, "vacuum", "autovacuum", "dead rows accumulate")?;
    if let Some(row) = session.query(OLDEST, &[&None::<i64>], CONTEXT)?.first() {
        problems.extend(judge_oldest(row)?);
    }
    Ok(or_passed(problems, "vacuum", "no old transaction blocks vacuum"))
}

fn judge_oldest(row: &Row) -> Result<Option<Finding>, StoreError> {
    let text = |column| get::<Option<&str>>(row, column).map(Option::unwrap_or_default);
    let (kind, role, name) = (text(0)?, text(2)?, text(3)?);
    let (pid, literal) = (get::<Option<i32>>(row, 1)?.unwrap_or_default(), name.replace('\'', "''"));
    let (holder, remedy) = match kind {
        "session" => (
            format!("session {pid} (role {role}, application {name:?})"),
            format!("end its transaction, or run `select pg_terminate_backend({pid})`"),
        ),
        "prepared_transaction" => (
            format!("the prepared transaction {name}"),
            format!("run `commit prepared '{literal}'` or `rollback prepared '{literal}'`"),
        ),
        _ => {
            (format!("the replication slot {name}"), "let its standby catch up, or drop the slot".to_owned())
        }
    };
    let age = match (get::<Option<f64>>(row, 5)?, get::<i32>(row, 6)?) {
        (Some(seconds), _) if seconds >= AGE_MIN.as_secs_f64() => format!("{seconds:.0} s"),
        (None, later) if later >= LATER_TRANSACTIONS_WARNING => format!("{later} transactions"),
        (None, _) if kind == "session" => {
            let detail = format!("{holder} has the oldest transaction, whose age this role cannot see");
            return Ok(Some(Finding::skipped("vacuum", detail, "grant pg_read_all_stats to this role")));
        }
        _ => return Ok(None),
    };
    let detail = format!("{holder} has blocked vacuum for {age}, so the queue tables grow");
    Ok(Some(Finding::warning("vacuum", detail, &remedy)))
}

/// A server that has not given up its ownership lease.
pub(super) struct Owner {
    name: String,
    seconds_since_renewal: f64,
    is_late: bool,
}

impl Owner {
    pub(super) fn holds_lease(&self) -> bool {
        self.seconds_since_renewal <= FREE_AFTER.as_secs_f64()
    }
}

pub(super) fn owners(session: &Session, schema: &str) -> Result<Vec<Owner>, StoreError> {
    let name = quoted(schema);
    let is_late = match super::setup::schema_version(session, schema)? {
        0 => return Ok(Vec::new()),
        1..RELAY_MIGRATION => "false".to_owned(),
        // Older schemas lack the column.
        _ => format!(
            "exists (select from {name}.relay_server r where r.id = s.id and to_jsonb(r) ->> 'is_late' = 'true')"
        ),
    };
    let sql = format!(
        "select process, name, abs(extract(epoch from clock_timestamp() - seen_at))::float8, {is_late} \
         from {name}.server s order by started_at"
    );
    let mut owners = Vec::new();
    for row in &session.query(sql.as_str(), &[], CONTEXT)? {
        if !has_ended(get(row, 0)?) {
            owners.push(Owner {
                name: get(row, 1)?,
                seconds_since_renewal: get(row, 2)?,
                is_late: get(row, 3)?,
            });
        }
    }
    Ok(owners)
}

pub(super) fn judge_owners(owners: &[Owner]) -> Vec<Finding> {
    let judge = |Owner { name, seconds_since_renewal: age, is_late }: &Owner| {
        if *is_late {
            Finding::late_owner(format!("{name} keeps being stalled, which delays the calls of every host"))
        } else if *age > OVERDUE_AFTER.as_secs_f64() {
            Finding::late_owner(format!("{name} has not renewed its lease for {age:.0} s"))
        } else {
            Finding::ok("owner", format!("{name} renews its lease on time"))
        }
    };
    or_passed(owners.iter().map(judge).collect(), "owner", "no server is running")
}
