create or replace function duration(millis bigint) returns interval
language sql immutable parallel safe
return make_interval(secs => millis / 1000.0);
