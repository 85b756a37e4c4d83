-- Granted to nobody. What the intake will do to each job: the number of the last command of each kind, with its value.
-- Readers compare `id` as a range, as `pending_changes` does.
create or replace view allowed_job_edits as
select i.environment, i.queue, i.key as id, max(i.id) filter (where c.action = '"delete"') as deleted,
       max(array[i.id, i.sent_at]) filter (where c.action = '"cancel"') as cancelled,
       max(array[i.id, c.priority]) filter (where c.priority is not null) as priority,
       max(array[i.id, c.start_at]) filter (where c.start_at is not null) as start_at,
       max(array[i.id, i.sent_at]) filter (where c.action = '"complete_queued"') as completed,
       (array_agg(convert_from(i.data, 'UTF8')::jsonb #>> '{settle,1,output}' order by i.id desc)
           filter (where c.action = '"complete_queued"'))[1] as output
from intake i
cross join lateral (select a.action, (a.action #>> '{update,priority}')::bigint as priority, (a.action #>> '{update,start_at}')::bigint as start_at
    from (select jsonb_path_query_first(convert_from(i.data, 'UTF8')::jsonb, '$.*[1].action') as action offset 0) a) c
-- Not `= any`, which would draw the planner to the index by environment.
where array_position(array(select allowed_environments(current_user)), i.environment) is not null and i.kind in (6, 7) and i.key is not null
group by i.environment, i.key, i.queue;
