-- Separate from `create_pg_boss_views`, because applications drop that function's three views by name, and then the schema.
create or replace function create_pg_boss_extra_views(schema name, environment text) returns void
language plpgsql volatile set search_path = @schema@, pg_temp set lock_timeout = '5s' as $$
declare
    relation pg_catalog.text;
begin
    perform create_pg_boss_views(schema, environment);
    foreach relation in array array['queue_stats', 'version'] loop
        continue when exists (select from pg_trigger t where t.tgrelid = to_regclass(format('%I.%I', schema, relation))
            and t.tgfoid = 'pg_boss_trigger'::regproc and t.tgargs = convert_to(environment, 'UTF8') || decode('00', 'hex'));
        execute format('create view %I.%I as select %s from %I where environment = %L and check_environment(%5$L)', schema, relation,
            (select string_agg(quote_ident(a.attname), ', ' order by a.attnum) from pg_attribute a
                where a.attrelid = ('pg_boss_' || relation)::regclass and a.attnum > 1), 'pg_boss_' || relation, environment);
        execute format('create trigger millpond instead of insert or update or delete on %I.%I for each row execute function pg_boss_trigger(%L)',
            schema, relation, environment);
    end loop;
end $$;
comment on function create_pg_boss_extra_views(name, text) is
'As create_pg_boss_views, and also creates the read-only views queue_stats and version.';
