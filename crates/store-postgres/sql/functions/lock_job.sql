-- Waits for the other transactions that have written to a job, and makes later ones wait for this one. An insert waits for
-- the transaction that inserted the same key, even if that has deleted it again. Advisory locks would fill PostgreSQL's lock
-- table, and locks on the job's own rows would block the server.
create or replace function lock_job(target integer, id uuid) returns void
language plpgsql volatile as $$
declare
    place pg_catalog.tid;
begin
    insert into job_lock values (target, lock_job.id) returning ctid into place;
    delete from job_lock l where l.ctid = place;
end $$;
