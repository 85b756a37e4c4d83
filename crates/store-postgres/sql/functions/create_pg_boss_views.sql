-- Runs with the caller's rights, so the caller needs the right to create the objects, and owns them.
create or replace function create_pg_boss_views(schema name, environment text) returns void
language plpgsql volatile set search_path = @schema@, pg_temp set lock_timeout = '5s' as $$
declare
    relation pg_catalog.text;
    columns pg_catalog.text;
begin
    perform check_environment(environment);
    if to_regnamespace(quote_ident(schema)) is null then
        execute format('create schema %I', schema);
    end if;
    -- The type outlives views that were dropped with Millpond's schema.
    if to_regtype(format('%I.job_state', schema)) is null then
        execute format('create type %I.job_state as enum (''created'', ''retry'', ''active'', ''completed'', ''cancelled'', ''failed'')', schema);
    end if;
    foreach relation in array array['job', 'queue', 'schedule'] loop
        continue when exists (select from pg_trigger t where t.tgrelid = to_regclass(format('%I.%I', schema, relation))
            and t.tgfoid = 'pg_boss_trigger'::regproc and t.tgargs = convert_to(environment, 'UTF8') || decode('00', 'hex'));
        select string_agg(case when a.attname = 'state' then format('state::%I.job_state as state', schema) else quote_ident(a.attname) end,
                          ', ' order by a.attnum) into columns
            from pg_attribute a where a.attrelid = ('pg_boss_' || relation)::regclass and a.attnum > 1;
        execute format('create view %I.%I as select %s from %I where environment = %L and check_environment(%5$L)',
            schema, relation, columns, 'pg_boss_' || relation, environment);
        execute format('create trigger millpond instead of insert or update or delete on %I.%I for each row execute function pg_boss_trigger(%L)',
            schema, relation, environment);
    end loop;
end $$;
comment on function create_pg_boss_views(name, text) is
'Creates the views job, queue and schedule of one environment in a schema, with pg-boss''s columns, unless they exist.';
