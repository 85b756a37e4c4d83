-- A queue's UID as the HTTP API shows it: 48, 40 and 40 bits as 26 digits.
create or replace function queue_uid(uid bytea) returns text
language sql immutable parallel safe
return 'que_' || base32(('x' || encode(substr(uid, 1, 6), 'hex'))::bit(48)::bigint, 10)
    || base32(('x' || encode(substr(uid, 7, 5), 'hex'))::bit(40)::bigint, 8)
    || base32(('x' || encode(substr(uid, 12, 5), 'hex'))::bit(40)::bigint, 8);
