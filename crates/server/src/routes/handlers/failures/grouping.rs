//! Groups failures whose errors differ only in numbers and IDs.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::LazyLock;

use millpond_api::failures::ERROR_ID_BYTES;
use millpond_rules::evidence::{Attempt, Trail, error_group};
use millpond_rules::queue::DeliveryRow;
use millpond_rules::time::Timestamp;
use sha2::{Digest as _, Sha256};

use crate::routes::convert::object::Object;
use crate::routes::convert::value::at;
use crate::routes::hiding;

const GROUPS_MAX: usize = 100;
/// The number of messages listed per group: when all groups are returned, and when only one is.
const LISTED: usize = 5;
const LISTED_ALONE: usize = 100;

fn error_of(trail: &Trail) -> Option<String> {
    trail.attempts.last().and_then(Attempt::summary).map(error_group)
}

/// Returns the ID of the group to which a failure belongs. It is the same in every queue and on every server.
///
/// Such a digest would confirm a guess of a hidden error, so a key with `no_payloads` gets one that this process has keyed.
pub(super) fn error_id(trail: &Trail) -> String {
    static KEYED: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let error = error_of(trail).unwrap_or_default();
    let digest = Sha256::digest(if hiding::applies() { KEYED.hash_one(error).to_string() } else { error });
    digest.iter().take(ERROR_ID_BYTES / 2).map(|byte| format!("{byte:02x}")).collect()
}

#[derive(Default)]
struct Group {
    error: Option<String>,
    last_error: Option<Box<str>>,
    count: u64,
    first_at: Timestamp,
    last_at: Timestamp,
    messages: Vec<String>,
}

/// The groups of the failures examined so far.
pub(super) struct Groups {
    only: Option<String>,
    by_id: BTreeMap<String, Group>,
}

impl Groups {
    /// Collects every group, or only the one with this ID.
    pub(super) fn new(only: Option<String>) -> Self {
        Self { only, by_id: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, row: &DeliveryRow, trail: &Trail) {
        let (id, failed_at) = (error_id(trail), trail.failed_at.unwrap_or(row.due_at));
        if self.only.as_ref().is_some_and(|only| *only != id) {
            return;
        }
        let new = || Group { error: error_of(trail), first_at: failed_at, ..Group::default() };
        let group = self.by_id.entry(id).or_insert_with(new);
        group.count += 1;
        group.first_at = group.first_at.min(failed_at);
        if failed_at >= group.last_at {
            group.last_at = failed_at;
            group.last_error = trail.attempts.last().and_then(|last| last.error.clone());
        }
        if group.messages.len() < if self.only.is_some() { LISTED_ALONE } else { LISTED } {
            let message =
                Object::default().put("message_id", row.message_id().to_string()).put("time", at(failed_at));
            group.messages.push(message.some("job_id", trail.job.map(|id| id.to_string())).end());
        }
    }

    pub(super) fn render(self) -> Object {
        let mut groups: Vec<_> = self.by_id.into_iter().collect();
        groups.sort_by_key(|(_, group)| Reverse((group.count, group.last_at)));
        let render = |(id, group): (String, Group)| {
            let object =
                Object::default().put("error_id", id).some("error", group.error).put("count", group.count);
            let object = object.put("first_time", at(group.first_at)).put("last_time", at(group.last_at));
            object.some("last_error", group.last_error.as_deref()).list("messages", group.messages).end()
        };
        Object::default()
            .put("group_count", groups.len())
            .list("groups", groups.into_iter().take(GROUPS_MAX).map(render))
    }
}
