-- A payload or output that a record holds as a string. It is json, because jsonb rejects some valid documents.
create or replace function embedded_json(value text) returns json
language sql immutable parallel safe
return replace(value, repeat(chr(1114111), 2), chr(1114111))::json;
