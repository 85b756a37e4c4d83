//! The rules for exhausted storage.
//!
//! Low space only stops sends, so that workers can drain their queues. But finishing a job stores its output and its
//! copies, and frees nothing. Before that uses up the space that deletions need, everything that adds data is rejected or
//! paused, and no work is leased whose result could not be stored.

use crate::id::QueueNumber;
use crate::outcome::Rejection;
use crate::queue::spec::AtLimit;
use crate::state::Core;

impl Core {
    /// Sets whether the remaining space is needed for deletions.
    pub fn set_space_exhausted(&mut self, exhausted: bool) {
        if std::mem::replace(&mut self.space_exhausted, exhausted) && !exhausted {
            self.tasks.resume_watching();
            self.resume_after_stall(self.environment.stamp);
        }
    }

    /// Returns the value last given to [`Core::set_space_exhausted`].
    #[must_use]
    pub fn is_space_exhausted(&self) -> bool {
        self.space_exhausted
    }

    /// Checks that data may be added.
    pub(crate) fn check_space(&self) -> Result<(), Rejection> {
        if self.space_exhausted { Err(Rejection::StorageFull) } else { Ok(()) }
    }

    /// Checks that messages may be leased. A group's dead letter is a copy, whereas a queue's is moved.
    pub(crate) fn check_space_to_lease(&self, reader: QueueNumber) -> Result<(), Rejection> {
        let copies = || {
            self.queues.get(&reader).is_some_and(|queue| {
                queue.group().is_some() && matches!(queue.row.spec.at_limit, AtLimit::MoveTo { .. })
            })
        };
        if self.space_exhausted && copies() { Err(Rejection::StorageFull) } else { Ok(()) }
    }
}
