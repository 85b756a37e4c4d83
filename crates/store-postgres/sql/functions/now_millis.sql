-- Rounds down, as the server does, so that the time of a send is never in the future.
create or replace function now_millis() returns bigint
language sql volatile as $$
    select floor(extract(epoch from clock_timestamp()) * 1000)::bigint
$$;
