//! The memory for the steps, outputs and logs that an environment's tasks load and write.
//!
//! A task needs a share before its rows are read, and what it writes stays counted until it is durable. A task that
//! waits for a share holds none and pins no rows, so tasks cannot deadlock. It then gets all that it asked for, so it waits
//! again only if it has learnt of more rows.

use std::collections::{BTreeMap, VecDeque};

use crate::apply::{RuleResult, Stop};
use crate::command::WaiterId;
use crate::id::CommitSequence;
use crate::job::limits::PAGE_BYTES;
use crate::planted;
use crate::state::{Core, Task};

/// The limits on the memory of an environment's tasks.
#[derive(Clone, Copy, Debug)]
pub struct MemoryLimits {
    /// The most that a transaction can use without a share. Default: 32 KiB.
    pub exempt_bytes: u64,
    /// The largest ordinary share. Larger ones have their own pool, so that they delay no ordinary work. Default: 2 MiB.
    pub ordinary_bytes: u64,
    /// The use at which a pool grants no more shares. Default: 8 MiB.
    pub pool_bytes: u64,
    /// The size above which a command on several jobs has to be split. Default: 16 MiB.
    pub part_bytes: u64,
    /// The most outputs and results that a call can return without [a reservation](Core::note_reservation). Default:
    /// no limit.
    pub unreserved_bytes: u64,
}

impl Default for MemoryLimits {
    fn default() -> Self {
        Self {
            exempt_bytes: 32 << 10,
            ordinary_bytes: 2 << 20,
            pool_bytes: 8 << 20,
            part_bytes: PAGE_BYTES,
            unreserved_bytes: u64::MAX,
        }
    }
}

#[derive(Debug, Default)]
struct Pool {
    used_bytes: u64,
    /// The tasks that wait for a share, with its size, in the order of their arrival.
    waiting: VecDeque<(Task, u64)>,
    /// The size of this batch's transactions.
    unsealed_bytes: u64,
    /// The size of each earlier batch, with the commit that frees it.
    sealed: VecDeque<(CommitSequence, u64)>,
    freed_through: CommitSequence,
}

impl Pool {
    fn free_through(&mut self, commit: CommitSequence) {
        self.freed_through = self.freed_through.max(commit);
        while let Some(&(commit, bytes)) = self.sealed.front()
            && commit <= self.freed_through
        {
            self.sealed.pop_front();
            self.used_bytes -= bytes;
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Memory {
    pub(crate) limits: MemoryLimits,
    /// The task to which transactions are charged. Without one, they never wait.
    pub(crate) payer: Option<Task>,
    /// The pools of ordinary and of large shares.
    pools: [Pool; 2],
    shares: BTreeMap<Task, u64>,
    /// The memory that callers have reserved for their responses.
    reservations: BTreeMap<Task, u64>,
}

impl Memory {
    fn pool_for(&mut self, bytes: u64) -> &mut Pool {
        let [ordinary, large] = &mut self.pools;
        if bytes > self.limits.ordinary_bytes { large } else { ordinary }
    }

    fn grant(&mut self, task: Task, bytes: u64) {
        self.pool_for(bytes).used_bytes += bytes;
        self.shares.insert(task, bytes);
    }

    pub(crate) fn release(&mut self, task: Task) {
        if let Some(bytes) = self.shares.remove(&task) {
            self.pool_for(bytes).used_bytes -= bytes;
        }
    }

    /// Gives the payer a share of this size, or stops it.
    pub(crate) fn acquire(&mut self, bytes: u64) -> RuleResult<()> {
        let Some(task) = self.payer.filter(|_| !planted!(MemoryNotCharged)) else { return Ok(()) };
        let held = self.shares.get(&task).copied();
        if bytes <= held.unwrap_or(0) + self.limits.exempt_bytes {
            return Ok(());
        }
        self.release(task);
        let MemoryLimits { pool_bytes, ordinary_bytes, .. } = self.limits;
        let has_had_turn = held.is_some_and(|held| (held > ordinary_bytes) == (bytes > ordinary_bytes));
        let pool = self.pool_for(bytes);
        if pool.used_bytes >= pool_bytes || !(has_had_turn || pool.waiting.is_empty()) {
            return Err(Stop::Memory(bytes));
        }
        self.grant(task, bytes);
        Ok(())
    }

    /// Counts a transaction that has been applied, in place of the payer's share.
    pub(crate) fn spend(&mut self, bytes: u64) {
        if bytes <= self.limits.exempt_bytes {
            return;
        }
        if let Some(task) = self.payer {
            self.release(task);
        }
        let pool = self.pool_for(bytes);
        pool.used_bytes += bytes;
        pool.unsealed_bytes += bytes;
    }

    pub(super) fn enqueue(&mut self, task: Task, bytes: u64) {
        self.pool_for(bytes).waiting.push_back((task, bytes));
    }

    /// Returns the index of a pool that can grant a share to a waiting task.
    pub(super) fn open_pool(&self) -> Option<usize> {
        self.pools
            .iter()
            .position(|pool| !pool.waiting.is_empty() && pool.used_bytes < self.limits.pool_bytes)
    }

    /// Grants a share to the next task for which there is room, and returns that task.
    pub(super) fn admit(&mut self) -> Option<Task> {
        let pool = self.open_pool()?;
        let (task, bytes) = self.pools.get_mut(pool)?.waiting.pop_front()?;
        self.grant(task, bytes);
        Some(task)
    }

    /// Ends a batch, whose writes and responses wait for `commit`.
    pub(super) fn seal(&mut self, commit: CommitSequence) {
        for pool in self.pools.iter_mut().filter(|pool| pool.unsealed_bytes > 0) {
            pool.sealed.push_back((commit, std::mem::take(&mut pool.unsealed_bytes)));
        }
    }

    pub(super) fn settle(&mut self, settled: CommitSequence) {
        self.pools.iter_mut().for_each(|pool| pool.free_through(settled));
    }

    /// Returns whether the payer can return outputs and results of this size. A fetch always can, because it learns their
    /// size only as it leases the jobs, and it stops early instead.
    pub(crate) fn may_return(&self, bytes: u64) -> bool {
        let Some(call @ Task::Call(_)) = self.payer else { return true };
        bytes <= self.limits.unreserved_bytes
            || self.reservations.get(&call).is_some_and(|reserved| bytes <= *reserved)
    }

    pub(super) fn forget_reservation(&mut self, task: Task) {
        self.reservations.remove(&task);
    }
}

impl Core {
    /// Replaces the limits on the memory of tasks. Call it before the first command.
    pub fn limit_memory(&mut self, limits: MemoryLimits) {
        self.tasks.memory.limits = limits;
    }

    /// Frees the memory of a durable commit's ordinary work, which a slow read must not hold up. Large work waits for
    /// [`Core::durable`], when its rows can be evicted.
    pub fn committed(&mut self, commit: CommitSequence) {
        let [ordinary, _] = &mut self.tasks.memory.pools;
        ordinary.free_through(commit);
    }

    /// Records the memory that a caller has reserved after [`crate::Rejection::OutputsTooLarge`]. Call it before the
    /// command is submitted again.
    pub fn note_reservation(&mut self, id: WaiterId, bytes: u64) {
        self.tasks.memory.reservations.insert(Task::Call(id), bytes);
    }
}
