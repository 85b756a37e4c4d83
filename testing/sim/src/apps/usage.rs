//! Checks the daily operation count against the queues' own counters, and sends against the cap.

use super::messages::Sent;
use super::model::Commit;
use super::stored::Stored;
use crate::auditor::{Verdict, demand};
use crate::driver::Driver;

pub(super) fn check(commit: &Commit<'_>, sent: &Sent<'_>, driver: &mut Driver) -> Verdict {
    let (Commit { before, after, .. }, now) = (commit, commit.now());
    // A queue that a deploy in this commit adds or removes may or may not count.
    let (mut least, mut most, mut capped) = (0, 0, 0);
    for queue in &after.dump.queues {
        let total = |stored: &Stored| {
            let counters = stored.counters(queue.number);
            counters.total_sent + counters.total_delivered
        };
        let (operations, declared) =
            (total(after) - total(before), [before, after].map(|own| own.is_declared(&queue.name)));
        if declared.contains(&true) {
            most += operations;
        }
        if declared == [true, true] {
            least += operations;
            capped += sent.keys().filter(|id| after.messages[id].queue == queue.number).count() as u64;
        }
    }
    let (old, new) = (before.app.operations_at(now), after.app.operations_at(now));
    demand!(
        (old + least..=old + most).contains(&new),
        "{old} operations and {least} to {most} more make {new}"
    );
    if let Some((old_cap, new_cap)) = before.app.daily_operations_max.zip(after.app.daily_operations_max) {
        let cap = old_cap.max(new_cap);
        demand!(
            capped == 0 || old + capped <= cap,
            "{capped} sends after {old} operations cross the cap of {cap}"
        );
    }
    if before.app.operations > 0 && before.app.day < after.app.day {
        driver.note("midnights");
    }
    Ok(())
}
