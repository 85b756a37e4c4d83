-- Nobody notifies a server that is gone without a word: that costs each commit a lock over the whole database.
create or replace function wake() returns void
language plpgsql as $$
begin
    -- A transaction that is to be prepared may not notify.
    if current_setting('millpond.notify', true) is distinct from 'off' and exists (select from watcher w join server s on s.id = w.server
            where w.asleep and s.seen_at > clock_timestamp() - interval '10 seconds') then
        perform pg_notify('millpond_' || md5(@name@), '');
    end if;
end $$;
