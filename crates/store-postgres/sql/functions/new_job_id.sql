-- A UUIDv7. The 12 bits after the version hold the fraction of the millisecond, so a session's IDs ascend.
create or replace function new_job_id() returns uuid
language plpgsql volatile as $$
declare
    micros bigint := extract(epoch from clock_timestamp()) * 1000000;
begin
    return (lpad(to_hex(micros / 1000), 12, '0') || '7' || lpad(to_hex(micros % 1000 * 4096 / 1000), 3, '0')
        || right(gen_random_uuid()::text, 17))::uuid;
end $$;
