create or replace function at(millis bigint) returns timestamptz
language sql immutable parallel safe
return to_timestamp(millis / 1000.0);
