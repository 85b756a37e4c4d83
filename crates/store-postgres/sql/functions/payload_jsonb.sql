-- A payload as jsonb, which rejects U+0000 and unpaired surrogates. One such job would fail every query on `data`, so they
-- are replaced: U+0000 as in `record_json`, and a surrogate by U+FFFD.
create or replace function payload_jsonb(value text) returns jsonb
language sql immutable strict parallel safe
return (case when strpos(value, E'\\u') = 0 then value else regexp_replace(
    replace(replace(value, E'\\\\', E'\\u005c'), E'\\u0000', chr(1114111) || '0'),
    E'\\\\ud[89ab]..(?!\\\\ud[c-f])|(?<!\\\\ud[89ab]..)\\\\ud[c-f]..', chr(65533), 'gi') end)::jsonb;
