-- What views call runs as who reads them, on their search path. Their bodies are read here and now, so that nobody puts a function or an
-- operator of their own in the place of one of these. A text with U+0000 cannot be one here.
create or replace function data_text(kind smallint, data bytea) returns text
language sql immutable parallel safe
return case when kind in (1, 2) and position(decode('00', 'hex') in data) = 0 then convert_from(data, 'UTF8') end;
