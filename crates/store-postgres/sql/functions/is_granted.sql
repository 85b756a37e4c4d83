-- Whether a role was granted an environment. The right to use one is that to use its type: so it goes with the role, whatever that is called,
-- leaves with it, and stands in a dump by its name. What everybody may use was granted to nobody: PostgreSQL gives everybody the use of a type
-- that comes without its rights, as by a dump that leaves them out.
create or replace function is_granted(role name, environment integer) returns boolean
language sql stable as $$
    select has_type_privilege(role, environment_type(environment), 'usage') and not has_type_privilege('public', environment_type(environment), 'usage')
$$;
