-- Granted to nobody. The IDs in `allowed_job_edits`, as the keys of one object that a statement builds once. A statement
-- that was planned on an empty intake would otherwise scan, for each job, all the commands that it has written itself.
create or replace view allowed_edited_ids as
select jsonb_object_agg(i.key, true) as ids from intake i
where i.environment = any (array(select allowed_environments(current_user))) and i.kind in (6, 7) and i.key is not null;
