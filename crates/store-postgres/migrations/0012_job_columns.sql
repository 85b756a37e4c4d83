-- Columns that hold a job in its message and delivery. They are null for a plain message. The next migration fills them,
-- and runs after the exclusive locks of this one have been released.

-- Applications lock these tables in either order. An attempt ends before PostgreSQL would abort one of them for a deadlock.
do $$
begin
    set local lock_timeout = '300ms';
    for attempt in 1..20 loop
        begin
            lock table delivery, message;
            exit;
        exception when lock_not_available or deadlock_detected then
            if attempt = 20 then
                raise;
            end if;
            perform pg_sleep(0.2);
        end;
    end loop;
end $$;

-- Each update of a delivery writes all of its indexes, so the keys that never change are indexed on the message.
alter table message add column job_id uuid, add column job_queue bigint, add column job_order bigint;

alter table delivery
    add column listed boolean, -- whether the job is in the ready or deferred index, according to its state
    add column job_id uuid,
    add column job text, -- JSON: the other fields that differ from their defaults, if any do
    add column start_at bigint,
    add column keep_until bigint;
