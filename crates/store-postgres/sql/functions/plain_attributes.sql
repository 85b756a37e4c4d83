-- The attributes of a CloudEvent, as the server stores them.
create or replace function plain_attributes(id text) returns text
language sql immutable parallel safe as $$
    select '{"id":"' || id || '","source":"sql","type":"message","datacontenttype":"application/json"}'
$$;
