-- Returns the intake row of a later transaction that this transaction's next command must follow, if any: the later of
-- `wanted` and the row that its previous command follows. Otherwise the next command would overtake the previous one.
create or replace function follow_command(target integer, wanted bigint) returns bigint
language plpgsql volatile as $$
declare
    setting pg_catalog.text := 'millpond.follows_' || target;
    previous bigint := nullif(current_setting(setting, true), '');
    latest bigint;
begin
    if wanted is null and previous is null then
        return null;
    end if;
    select i.id into latest from unnest(array[wanted, previous]) n(id)
        cross join lateral (select t.id, t.environment, t.transaction from intake t where t.id >= n.id and t.id <= n.id order by t.id offset 0) i
        where i.environment = target and i.transaction > pg_current_xact_id() order by i.transaction desc limit 1;
    perform set_config(setting, coalesce(latest::text, ''), true);
    return latest;
end $$;
