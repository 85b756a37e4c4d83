-- Returns the last command in the intake that deletes a job. `is_reused` tells whether a send has already taken the ID again.
create or replace function pending_deletion(target integer, queue text, id text, out number bigint, out is_reused boolean)
language plpgsql volatile as $$
begin
    select c.number, c.command ? 'settle' into number, is_reused from pending_changes(target, id) c
        where c.queue = pending_deletion.queue and c.command @@ '$.*[1].action == "delete"' order by c.number desc limit 1;
end $$;
