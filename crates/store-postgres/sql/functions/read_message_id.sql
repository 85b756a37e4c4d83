-- The parts of a message id; an id that is not one is refused.
create or replace function read_message_id(id text, out sent_at bigint, out sequence bigint, out nonce bigint)
language plpgsql immutable as $$
declare
    part bigint := 0;
    high bigint;
    middle bigint;
    digit integer;
begin
    if id is null or id !~ '^msg_[0-7][0-9A-HJKMNP-TV-Z]{25}$' then
        raise exception using errcode = '22023', message = format('message_id %L is not a message id', id);
    end if;
    for place in 1..26 loop
        digit := strpos('0123456789ABCDEFGHJKMNPQRSTVWXYZ', substr(id, place + 4, 1)) - 1;
        part := (part << 5) | digit;
        if place = 10 then
            high := part;
            part := 0;
        elsif place = 20 then
            middle := part;
            part := 0;
        end if;
    end loop;
    sent_at := high >> 4;
    sequence := ((high & 15) << 44) | (middle >> 6);
    nonce := ((middle & 63) << 30) | part;
end $$;
