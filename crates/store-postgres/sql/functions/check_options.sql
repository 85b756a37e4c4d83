create or replace function check_options(options jsonb, known text[]) returns void
language plpgsql immutable as $$
declare
    unknown pg_catalog.text;
begin
    if options is null or jsonb_typeof(options) <> 'object' then
        raise exception using errcode = '22023', message = 'options have to be a JSON object';
    end if;
    select o into unknown from jsonb_object_keys(options) o where o <> all (known) limit 1;
    if unknown is not null then
        raise exception using errcode = '22023', message = format('there is no option %L', unknown),
            hint = format('There are: %s.', array_to_string(known, ', '));
    end if;
end $$;
