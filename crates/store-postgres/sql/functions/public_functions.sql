-- What a role that may use an environment is granted.
create or replace function public_functions() returns text[]
language sql immutable as $$
    select array['send(text, jsonb, jsonb)', 'send_bytes(text, bytea, jsonb)', 'send_batch(text, jsonb[], jsonb)', 'complete(text, bigint, jsonb, jsonb)',
                 'fail(text, bigint, jsonb, jsonb)', 'extend(text, bigint, interval, jsonb)', 'cancel(text, text, jsonb)',
                 'allow_sql_settle(text, jsonb)', 'allowed_environments(name)', 'message_id(bigint, bigint, bigint)',
                 'base32(bigint, integer)', 'data_text(smallint, bytea)', 'at(bigint)', 'state_name(smallint)',
                 'send_job(text, jsonb, jsonb)', 'send_jobs(text, jsonb, jsonb)', 'send_flow(jsonb, jsonb)', 'publish_job(text, jsonb, jsonb)',
                 'cancel_job(text, uuid, jsonb)', 'complete_job(text, uuid, jsonb, jsonb)', 'fail_job(text, uuid, jsonb, jsonb)',
                 'touch_job(text, uuid, jsonb)', 'delete_job(text, uuid, jsonb)', 'job_queue_uid(text, jsonb)',
                 'job_key(bigint, text, text)', 'record_json(text)', 'embedded_json(text)', 'duration(bigint)', 'queue_uid(bytea)',
                 'cancel_all_jobs(text, jsonb)',
                 'check_environment(text)', 'command_jobs(bytea)', 'create_pg_boss_views(name, text)', 'payload_jsonb(text)',
                 'pg_boss_edit(text, jsonb, jsonb)', 'pg_boss_insert(text, jsonb)', 'pg_boss_refuse(text, text)', 'pg_boss_seconds(text)',
                 'pg_boss_sent(text, jsonb, jsonb, bigint)', 'pg_boss_trigger()',
                 'costly_null()', 'create_pg_boss_extra_views(name, text)', 'pg_boss_scans()', 'pg_boss_sends(text)',
                 'pg_boss_unschedule(text, text, text)', 'create_job_batch(jsonb, jsonb)', 'add_to_job_batch(uuid, jsonb, jsonb)']
$$;
