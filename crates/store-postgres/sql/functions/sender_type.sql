-- Returns the type whose `usage` privilege lets a role only send to an environment, or null if that was never granted.
create or replace function sender_type(environment integer) returns regtype
language sql stable as $$
    select to_regtype(quote_ident(@name@) || '.environment_' || environment || '_send')
$$;
