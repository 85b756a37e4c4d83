-- A message id: 44 bits of the send time, 48 of the sequence, 36 of the nonce, as 26 digits.
create or replace function message_id(sent_at bigint, sequence bigint, nonce bigint) returns text
language sql immutable parallel safe
return 'msg_' || base32((sent_at << 4) | (sequence >> 44), 10) || base32(((sequence & 17592186044415) << 6) | (nonce >> 30), 10)
    || base32(nonce & 1073741823, 6);
