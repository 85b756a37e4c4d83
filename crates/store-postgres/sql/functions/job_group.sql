-- The core's `JobGroup`.
create or replace function job_group(given jsonb) returns jsonb
language plpgsql immutable as $$
begin
    if given ->> 'id' is null or given - 'id' - 'tier' <> '{}' then
        raise exception using errcode = '22023', message = format(
            'option group is %s: it has to be an object with id and, optionally, tier', left(given::text, 100));
    end if;
    return jsonb_build_object('id', job_text(given -> 'id', 'option group.id', 255), 'tier', job_text(given -> 'tier', 'option group.tier', 255));
end $$;
