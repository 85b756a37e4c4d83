//! The steps that move jobs from records into their deliveries.

use super::{Pages, Step};

pub(super) const ADD_COLUMNS: Step = Step::of(
    "",
    "
alter table delivery add column job_id blob; -- 16 bytes. These five are null for a plain message.
alter table delivery add column listed integer; -- the state, if the job is in the ready or deferred index
alter table delivery add column start_at integer;
alter table delivery add column keep_until integer;
alter table delivery add column job text; -- JSON: the other fields that differ from their defaults, if any do
create index delivery_job_id on delivery (queue, job_id) where job_id is not null;
create index delivery_job_order on delivery (queue, entered) where job_id is not null;
create index delivery_listed on delivery (queue, listed, priority_descending, entered) where listed is not null;
",
);

/// A key is `job/`, eight digits of the queue, `/` and the kind. A queue's `ready` entries sort after its `job` entries,
/// so they still exist when those are moved. An entry without a delivery belongs to a deleted queue.
pub(super) const MOVE: Step = Step {
    pages: Some(Pages {
        keys: "select key from record where key > max(?1, 'job/') and key < 'job0' order by key",
        statements: &[
            "
update delivery set job_id = unhex(old.stored ->> 'id', '-'), start_at = old.stored ->> 'start_at',
    keep_until = old.stored ->> 'keep_until',
    listed = case
        when state = 0 and old.stored ->> 'pending_parents' is null then 0
        when state = 1 and exists (select 1 from record
            where key = printf('job/%08x/ready/%08x%012x', queue, 2147483647 + priority_descending, entered)) then 1 end,
    job = nullif(json_remove(old.rest, iif(old.rest ->> 'settings' = '{}', '$.settings', '$.id')), '{}')
from (select stored, json_remove(stored, '$.id', '$.delivery', '$.start_at', '$.keep_until',
        iif(stored ->> '$.settings.retry_limit' = 2, '$.settings.retry_limit', '$.id'),
        iif(stored ->> '$.settings.retry_delay' = 0, '$.settings.retry_delay', '$.id'),
        iif(stored ->> '$.settings.retry_backoff' = 0, '$.settings.retry_backoff', '$.id'),
        iif(stored ->> '$.settings.expire_in' = 900000, '$.settings.expire_in', '$.id'),
        iif(stored ->> '$.settings.retention' = 1209600000, '$.settings.retention', '$.id'),
        iif(stored ->> '$.settings.delete_after' = 604800000, '$.settings.delete_after', '$.id')) as rest
    from (select value -> '$.job[1].row' as stored from record
        where key > ?1 and key <= ?2 and substr(key, 1, 4) = 'job/' and substr(key, 14, 4) = 'job/'
         limit -1 offset 0) limit -1 offset 0) old
where delivery.sequence = old.stored ->> 'delivery'",
            "
delete from record where key > ?1 and key <= ?2 and substr(key, 1, 4) = 'job/'
    and substr(key, 14, instr(substr(key, 14), '/')) in ('deferred/', 'id/', 'job/', 'ready/')",
        ],
    }),
    ..Step::of("", "")
};

/// SQLite can seek by a row value only in an index of columns, so the sort key is a virtual column and not an expression.
pub(super) const ADD_TURNS: Step = Step::of(
    "",
    "
alter table delivery add column turn integer;
alter table delivery add column place integer as (coalesce(turn, entered)) virtual;
drop index delivery_listed;
create index delivery_listed on delivery (queue, listed, priority_descending, place) where listed is not null;
",
);
