create or replace function event_attributes(id text, options jsonb) returns text
language plpgsql stable as $$
declare
    content_type pg_catalog.text;
    attribute pg_catalog.text;
begin
    if options is null or options = '{}' then
        return plain_attributes(id);
    end if;
    content_type := coalesce(option_text(options, 'content_type', 256), 'application/json');
    if content_type !~ '^[ -~]+$' then
        raise exception using errcode = '22023', message = format(
            'option content_type is %L: it has to be printable ASCII', content_type);
    end if;
    foreach attribute in array array['id', 'source', 'subject', 'type'] loop
        if options ->> attribute ~ E'[\\u0001-\\u001f\\u007f-\\u009f]' then
            raise exception using errcode = '22023', message = format(
                'option %s is %s: it may have no control characters', attribute, options -> attribute);
        end if;
    end loop;
    return format('{"id":%s,"source":%s,"type":%s%s,"datacontenttype":%s}',
        to_json(coalesce(option_text(options, 'id', 16384), id)), to_json(coalesce(option_text(options, 'source', 16384), 'sql')),
        to_json(coalesce(option_text(options, 'type', 16384), 'message')),
        case when options ->> 'subject' is not null then ',"subject":' || to_json(option_text(options, 'subject', 16384)) else '' end,
        to_json(content_type));
end $$;
