-- `coalesce(x, costly_null())` is `x`, but the planner charges for each row that it compares with it, and so avoids scans that
-- filter by `x`. A view cannot turn `enable_seqscan` off.
create or replace function costly_null() returns bigint
language plpgsql stable cost 10000 as $$
begin
    return null;
end $$;
