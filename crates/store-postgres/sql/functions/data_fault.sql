-- What keeps JSON from being taken by every ordinary parser, by the rules of the calls over HTTP; null: nothing.
create or replace function data_fault(data jsonb) returns text
language plpgsql immutable parallel safe as $$
begin
    if not may_be_odd(data, data::text) then
        return null;
    elsif data @? 'strict $.**{60} ? (@.type() == "array" || @.type() == "object")' then
        return 'data is nested more than 60 deep';
    elsif data @? 'strict $.** ? (@.type() == "number" && (@ > 1.7976931348623157e308 || @ < -1.7976931348623157e308))' then
        return 'data has a number beyond the range of a 64-bit float';
    end if;
    return null;
end $$;
