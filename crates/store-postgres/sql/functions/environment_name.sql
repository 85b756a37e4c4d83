-- The full name of an environment: of the default one, unless another is named or set.
create or replace function environment_name(given text) returns text
language sql stable as $$
    select coalesce(given, nullif(current_setting('millpond.environment', true), ''), 'orgs/default/projects/default/envs/default')
$$;
