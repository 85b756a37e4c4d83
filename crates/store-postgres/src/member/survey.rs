//! Reads who holds the ownership lease and which servers are running, and keeps this server's row in `member`.

use millpond_store::{Active, ServerEntry, StoreError};
use tokio_postgres::Row;

use super::replication;
use crate::presence::Holder;
use crate::process;
use crate::row::get;
use crate::session::Session;

const CONTEXT: &str = "reading the list of servers";

/// Heartbeats need not be durable, and must not wait for a database standby.
const ASYNCHRONOUS: &str = "set_config('synchronous_commit', 'off', true)";

#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) active: Active,
    /// The ownership lease is free, or its holder has missed a renewal.
    pub(super) is_overdue: bool,
    pub(super) running: Vec<ServerEntry>,
    pub(super) synchronous_standbys: Option<u32>,
}

impl Survey {
    /// With a URL, renews this server's row first.
    pub(super) fn take(session: &Session, own_id: &str, url: Option<&str>) -> Result<Self, StoreError> {
        // While an earlier release is active, the schema has no list.
        let is_listed =
            !session.query("select where to_regclass('member') is not null", &[], CONTEXT)?.is_empty();
        let mut members = Vec::new();
        if is_listed {
            if let Some(url) = url {
                renew(session, own_id, url)?;
            }
            members = read_members(session)?;
        }
        let holder = Holder::read(session)?;
        let is_overdue = holder.as_ref().is_none_or(|holder| holder.is_overdue);
        let active = holder.map_or(Active::Vacant, |holder| identify(holder, own_id, &members));
        let running = members.into_iter().filter_map(|(entry, is_running)| is_running.then_some(entry));
        let synchronous_standbys = replication::synchronous_standbys(session)?;
        Ok(Self { active, is_overdue, running: running.collect(), synchronous_standbys })
    }
}

/// Also removes the rows of servers that crashed a while ago.
fn renew(session: &Session, id: &str, url: &str) -> Result<(), StoreError> {
    let sql = format!(
        "with expired as (delete from member where id in (select id from member where id <> $1::text::uuid \
         and seen_at < clock_timestamp() - interval '10 minutes' for update skip locked)) \
         insert into member select $1::text::uuid, $2, $3, $4, clock_timestamp(), clock_timestamp() \
         from {ASYNCHRONOUS} on conflict (id) do update set seen_at = excluded.seen_at"
    );
    session.query(sql.as_str(), &[&id, &process::name(), &url, &env!("CARGO_PKG_VERSION")], CONTEXT).map(drop)
}

pub(super) fn leave(session: &Session, id: &str) -> Result<(), StoreError> {
    let sql = format!("delete from member using {ASYNCHRONOUS} where id = $1::text::uuid");
    session.query(sql.as_str(), &[&id], "leaving the list of servers").map(drop)
}

/// Returns each member and whether its heartbeat is recent.
fn read_members(session: &Session) -> Result<Vec<(ServerEntry, bool)>, StoreError> {
    let sql = "select id::text, name, url, version, (extract(epoch from started_at) * 1000)::bigint, \
               (extract(epoch from seen_at) * 1000)::bigint, clock_timestamp() - seen_at < interval '5 seconds' \
               from member order by started_at, id";
    let member = |row: &Row| {
        let entry = ServerEntry {
            id: get(row, 0)?,
            name: get(row, 1)?,
            url: get(row, 2)?,
            version: get(row, 3)?,
            started_at_ms: get(row, 4)?,
            seen_at_ms: get(row, 5)?,
        };
        Ok((entry, get(row, 6)?))
    };
    session.query(sql, &[], CONTEXT)?.iter().map(member).collect()
}

fn identify(
    Holder { id, name, is_overdue }: Holder,
    own_id: &str,
    members: &[(ServerEntry, bool)],
) -> Active {
    match members.iter().find(|(entry, _)| entry.id == id) {
        _ if id == own_id => Active::Own,
        Some((entry, _)) => Active::Other { id, url: entry.url.clone(), is_overdue },
        None => Active::Unlisted { name },
    }
}
