//! The final phase of a run: faults stop, all messages are processed, and nothing may remain.

use std::time::Duration;

use millpond_rules::Command;
use millpond_rules::command::WaiterId;
use millpond_rules::limits::{GROUP_UNUSED_MAX, IDEMPOTENCY_WINDOW_MAX};
use millpond_rules::queue::spec::Order;
use millpond_rules::queue::{DeleteQueue, Holder, Lease, Require, Settle, SettleAction, Settlement};
use millpond_rules::topic::{Reading, TriggersOf};

use super::World;
use crate::auditor::{Breach, Verdict, demand};
use crate::names::{Kind, kind_of};
use crate::workload::is_poisoned;

/// The number of rounds within which all messages must be processed.
const ROUNDS: u64 = 400;

/// The retry delay of a poison message that keeps its place in the order. Without it, a group with a low
/// lease limit would receive nothing else.
const POISONED_COMES_AGAIN_AFTER: Duration = Duration::from_secs(3_600);

impl World {
    /// Processes all messages and deletes everything.
    pub(super) fn drain(&mut self) -> Verdict {
        self.driver.clock.set_right();
        self.submit(Command::SetSpace { low: false });
        self.resume_queues()?;
        self.bring_all_back()?;
        for round in 1..=ROUNDS {
            if self.left()? == 0 {
                self.leave_unused()?;
                return self.remove_everything();
            }
            self.work_off()?;
            // The longest lease lasts twelve hours.
            self.driver.clock.pass(self.driver.streams.latency.millis(100, 3_000 * round));
        }
        Err(Breach(format!("it does not drain: {} messages are left", self.left()?)))
    }

    fn resume_queues(&mut self) -> Verdict {
        let names: Vec<_> = self.auditor.names.keys().cloned().collect();
        for queue in names {
            self.submit(Command::ResumeQueue { queue });
        }
        self.rest()
    }

    /// Counts the messages that are not dead, and groups' unsettled messages other than poison ones.
    fn left(&mut self) -> Result<u64, Breach> {
        let names: Vec<_> = self.auditor.names.keys().cloned().collect();
        let mut left = 0;
        for name in names {
            match kind_of(&name) {
                Kind::Queue => {
                    let counters = self.look_at(&name)?.map(|view| view.counters).unwrap_or_default();
                    left += counters.ready + counters.delayed + counters.leased;
                }
                Kind::Group => left += self.auditor.owed(&name),
                Kind::Partition | Kind::Topic => {}
            }
        }
        Ok(left)
    }

    fn work_off(&mut self) -> Verdict {
        let sources = self.auditor.names.keys();
        let sources = sources.filter(|name| matches!(kind_of(name), Kind::Group | Kind::Queue));
        for queue in sources.cloned().collect::<Vec<_>>() {
            self.lease_all(queue);
        }
        self.rest()?;
        let held_leases = std::mem::take(&mut self.workload.held_leases);
        for chunk in held_leases.chunks(50) {
            let settlements = chunk.iter().filter(|hand| self.auditor.queue(&hand.queue).is_some());
            let settlements: Vec<_> = settlements
                .map(|hand| Settlement {
                    queue: hand.queue.clone(),
                    lease: hand.lease,
                    action: if is_poisoned(&self.auditor, &hand.lease.message) {
                        SettleAction::Nack(Some(self.poisoned_waits(&hand.queue)))
                    } else {
                        SettleAction::Ack
                    },
                    holder: Holder::default(),
                })
                .collect();
            if !settlements.is_empty() {
                let settle = Settle { settlements, sends: Vec::new(), require: Require::Fresh };
                self.submit(Command::Settle(settle));
            }
        }
        self.workload.retired.extend(held_leases);
        self.rest()
    }

    fn poisoned_waits(&self, group: &str) -> Duration {
        let order = self.auditor.queue(group).map(|group| group.spec.order);
        if order == Some(Order::Sent) { POISONED_COMES_AGAIN_AFTER } else { Duration::ZERO }
    }

    fn lease_all(&mut self, queue: Box<str>) {
        self.submit(Command::Lease(Lease {
            queue,
            max_messages: 100,
            min_messages: 1,
            visibility_timeout: Some(Duration::from_secs(600)),
            wait: Duration::ZERO,
            max_wait: None,
            waiter: WaiterId(0),
            reading: Reading::default(),
        }));
    }

    /// Checks that unused groups and empty partitions are deleted automatically. A group stays while it is
    /// read or has a trigger.
    fn leave_unused(&mut self) -> Verdict {
        self.auditor.deletes_unused = true;
        // The engine's time can be hours ahead of a wall clock that has been corrected.
        self.driver.clock.pass_all_history(0, self.highest_stamp);
        self.leave_unused_but_fed()?;
        let groups = self.auditor.names.keys().filter(|name| kind_of(name) == Kind::Group);
        for group in groups.cloned().collect::<Vec<_>>() {
            self.lease_all(group);
        }
        self.rest()?;
        let ids: Vec<_> = self.auditor.triggers.rows.keys().cloned().collect();
        for id in ids {
            self.submit(Command::DeleteTriggers(TriggersOf::Id(id)));
        }
        self.leave_unused_but_fed()
    }

    fn leave_unused_but_fed(&mut self) -> Verdict {
        let groups = self.auditor.names.keys().filter(|name| kind_of(name) == Kind::Group);
        let groups: Vec<_> = groups.cloned().collect();
        let used = self.driver.streams.latency.pick(&groups).cloned();
        for _ in 0..2 {
            self.driver.clock.pass(GROUP_UNUSED_MAX / 2 + Duration::from_secs(3600));
            self.rest()?;
            if let Some(used) = &used {
                self.lease_all(used.clone());
                self.rest()?;
            }
        }
        // The cleanup runs hourly, and the messages expire before it.
        self.driver.clock.pass(Duration::from_secs(2 * 3600));
        self.rest()?;
        let stays = |name: &str| self.auditor.is_fed(name) || used.as_deref() == Some(name);
        let expected: Vec<_> = groups.iter().filter(|name| stays(name)).collect();
        let parts =
            self.auditor.names.keys().filter(|name| matches!(kind_of(name), Kind::Group | Kind::Partition));
        let left: Vec<_> = parts.collect();
        demand!(left == expected, "{left:?} are left, {expected:?} are used or fed");
        Ok(())
    }

    /// Deletes every queue, and checks that the store ends up empty.
    fn remove_everything(&mut self) -> Verdict {
        let names: Vec<_> = self.auditor.names.keys().cloned().collect();
        for name in names {
            self.submit(Command::DeleteQueue(DeleteQueue {
                name,
                etag: None,
                allow_missing: false,
                force: true,
                validate_only: false,
            }));
        }
        self.rest()?;
        self.driver.clock.pass(IDEMPOTENCY_WINDOW_MAX + Duration::from_secs(60));
        for _ in 0..3 {
            self.rest()?;
            self.driver.clock.pass(Duration::from_secs(5));
        }
        self.rest()?;
        let dump = self.dump()?;
        demand!(dump.deliveries.is_empty(), "left: {:?}", dump.deliveries);
        demand!(dump.messages.is_empty(), "left without a delivery: {:?}", dump.messages);
        demand!(dump.queues.is_empty(), "queues left: {:?}", dump.queues);
        demand!(dump.counters.is_empty(), "counters left: {:?}", dump.counters);
        demand!(dump.segments.is_empty(), "segments left: {:?}", dump.segments);
        demand!(dump.runs.is_empty(), "runs left: {:?}", dump.runs);
        demand!(dump.dedup.is_empty(), "keys left: {:?}", dump.dedup);
        demand!(dump.chunks.is_empty(), "{} chunks left", dump.chunks.len());
        demand!(dump.uploads.is_empty(), "uploads left: {:?}", dump.uploads);
        demand!(dump.environment.dedup_count == 0, "{} keys counted", dump.environment.dedup_count);
        Ok(())
    }
}
