-- Whether JSON may be nested more than 60 deep, or have a number beyond the range of a 64-bit float, which has 309 digits: at little cost, as
-- patterns for longer runs of digits take a hundred times as long.
create or replace function may_be_odd(data jsonb, written text) returns boolean
language sql immutable parallel safe as $$
    select octet_length(written) >= 122 and (data @? 'strict $.**{60} ? (@.type() == "array" || @.type() == "object")'
        or octet_length(written) >= 309 and written ~ '[0-9]{40}')
$$;
