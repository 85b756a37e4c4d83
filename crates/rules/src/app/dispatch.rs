//! Dispatches each [`AppCommand`]. They run as job tasks, which lets them wait for rows and for batches.

use crate::app::limits::{DAILY_OPERATIONS, REASON_BYTES_MAX};
use crate::app::status::Scope;
use crate::app::version::AppKey;
use crate::app::{AppCommand, AppOutcome, BatchRow, BatchView};
use crate::apply::RuleResult;
use crate::command::WaiterId;
use crate::outcome::Rejection;
use crate::queue::create::check_range;
use crate::record::RecordKey;
use crate::stamp::Stamp;
use crate::state::Core;

impl Core {
    /// Returns `None` for a lease, which joins its queue's waiters.
    pub(crate) fn dispatch_app(
        &mut self,
        id: WaiterId,
        command: &AppCommand,
        stamp: &Stamp,
    ) -> RuleResult<Option<AppOutcome>> {
        Ok(Some(match command {
            AppCommand::Deploy(deploy) => AppOutcome::Versions(vec![self.deploy(deploy, stamp)?]),
            AppCommand::Get => self.app_status(Scope::Primary, stamp)?,
            AppCommand::GetAll => self.app_status(Scope::All, stamp)?,
            AppCommand::GetVersion(number) => AppOutcome::Versions(vec![self.version_with_code(*number)?]),
            AppCommand::Lease(lease) => return self.begin_batch_lease(id, lease, stamp),
            AppCommand::ListBatches(queue, limit) => self.list_batches(queue.as_deref(), *limit)?,
            AppCommand::ListAllVersions => AppOutcome::Versions(
                self.app.versions.values().rev().map(|row| self.version_view(row)).collect(),
            ),
            AppCommand::ListVersions => AppOutcome::Versions(
                self.app.versions_of(AppKey::Primary).map(|row| self.version_view(row)).collect(),
            ),
            AppCommand::Remove(name) => {
                // The status can wait for rows, and nothing may change before that.
                self.app_status(Scope::All, stamp)?;
                self.remove_app(name, stamp)?;
                self.cached_app_status(Scope::All, stamp)
            }
            AppCommand::Rollback(number) if self.app.versions.get(number).is_some_and(|row| row.shared) => {
                return Err(Rejection::VersionNotFound(*number).into());
            }
            AppCommand::Rollback(number) | AppCommand::RollbackAny(number) => {
                AppOutcome::Versions(vec![self.roll_back(*number, stamp)?])
            }
            AppCommand::SetDailyCap(most) => {
                check_range("daily_operations_max", most.unwrap_or(1), 1, u32::MAX.into())?;
                // The status can wait for rows, and nothing may change before that.
                self.app_status(Scope::Primary, stamp)?;
                self.app.row.daily_operations_max = *most;
                self.batch.records.insert(RecordKey::App);
                self.app_status(Scope::Primary, stamp)?
            }
            AppCommand::Settle(settle) => AppOutcome::Batches(vec![self.settle_batch(settle, stamp)?]),
        }))
    }

    /// Refuses to send `messages` more to the app's queues if that would exceed the daily cap.
    pub(crate) fn check_daily_cap(&self, messages: u64) -> Result<(), Rejection> {
        let used = self.app.row.operations_at(self.environment.stamp);
        match self.app.row.daily_operations_max.filter(|most| messages > 0 && used + messages > *most) {
            Some(most) => Err(Rejection::QueueLimit {
                what: DAILY_OPERATIONS,
                limit: most.try_into().unwrap_or(usize::MAX),
            }),
            None => Ok(()),
        }
    }

    pub(super) fn batch_view(&self, row: &BatchRow) -> BatchView {
        BatchView { queue: self.name_of(row.queue), row: row.clone() }
    }
}

/// Truncates an error for storage. A NUL is replaced, because PostgreSQL cannot read JSON that contains one.
pub(crate) fn clip(text: &str) -> Box<str> {
    let kept = text.char_indices().take_while(|(at, own)| at + own.len_utf8() <= REASON_BYTES_MAX);
    kept.map(|(_, own)| if own == '\0' { ' ' } else { own }).collect()
}
