-- A job's turn, which replaces `entered` in the ready index. The next migration rebuilds that index, after the exclusive lock
-- of this one has been released.

-- Applications queue behind a request for this lock, so each attempt is short.
do $$
begin
    set local lock_timeout = '300ms';
    for attempt in 1..20 loop
        begin
            lock table delivery;
            exit;
        exception when lock_not_available or deadlock_detected then
            if attempt = 20 then
                raise;
            end if;
            perform pg_sleep(0.2);
        end;
    end loop;
end $$;

alter table delivery add column turn bigint;
drop index delivery_listed;
