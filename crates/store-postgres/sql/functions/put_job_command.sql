-- Writes a job command. `delivery` and `generation` are the lease that it has claimed. `behind` is the intake row of a
-- later transaction that it must follow; the server moves it there, as it does for `cancel`.
--
-- A command records its time, which is the creation time of a job that is still in the intake. One that edits, ends
-- or deletes a job without holding its lease also records the queue, and the job's ID as `key`. So does a send of one job in a
-- transaction that writes to a view, which may go on to change that job. The `marker` of `create_job_batch` is a key in no
-- queue. It sorts before every ID, so sends do not read it.
create or replace function put_job_command(target integer, command jsonb, jobs integer default 1, delivery bigint default null,
                                           generation bigint default null, behind bigint default null) returns void
language plpgsql volatile as $$
declare
    own pg_catalog.xid8 := pg_current_xact_id();
    encoded pg_catalog.bytea := convert_to(command::text, 'UTF8');
    edited pg_catalog.text;
begin
    edited := coalesce(command #>> '{edit,1,id}', case when put_job_command.delivery is null
        and command #>> '{settle,1,action}' in ('cancel', 'complete_queued', 'delete') then command #>> '{settle,1,jobs,0,id}' end,
        case when jobs = 1 and current_setting('millpond.writes_views', true) = 'on' then command #>> '{send,1,0,id}' end,
        command #>> '{batch,1,marker}');
    if command ?| array['send', 'flow', 'publish', 'batch'] and reads_pending_changes() then
        perform from intake i where i.environment = target and i.kind in (6, 7) and i.key >= '0' order by i.key limit 1;
        if found then
            perform free_job_ids(target, encoded);
        end if;
    end if;
    behind := follow_command(target, behind);
    -- An import waits only for transactions that have an ID, so check again now that this one has.
    insert into intake (id, environment, transaction, kind, queue, key, sequence, sent_at, data_kind, data, delivery, generation)
    select nextval('external_sequence'), target, own, case when behind is null then 7 else 6 end,
           case when edited is not null then coalesce(command #>> '{edit,0}', command #>> '{settle,0}', command #>> '{send,0}', '') end, edited,
           behind, now_millis(), jobs, encoded, put_job_command.delivery, put_job_command.generation
        from environment e where e.number = target and not e.importing;
    if not found then
        raise exception using errcode = '55000', message = 'the environment is being imported or was deleted';
    end if;
    perform wake();
end $$;
