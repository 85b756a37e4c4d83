create or replace function state_name(state smallint) returns text
language sql immutable parallel safe
return (array['delayed', 'ready', 'leased', 'completed', 'dead', 'cancelled'])[state + 1];
