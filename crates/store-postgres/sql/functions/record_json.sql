-- Parses a record. jsonb rejects an escaped U+0000, so it becomes U+10FFFF followed by `0`, as in stored text. Escaped
-- backslashes are rewritten first, so that the text after one is not mistaken for an escape.
create or replace function record_json(value text) returns jsonb
language sql immutable parallel safe
return replace(replace(value, E'\\\\', E'\\u005c'), E'\\u0000', chr(1114111) || '0')::jsonb;
