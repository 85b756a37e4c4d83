-- The key of a job entry, or with an empty `rest` the prefix of a kind.
create or replace function job_key(queue bigint, kind text, rest text) returns text
language sql immutable parallel safe
return 'job/' || lpad(to_hex(queue), 8, '0') || '/' || kind || '/' || rest;
