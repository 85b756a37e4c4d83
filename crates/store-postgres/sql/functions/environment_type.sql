-- The type that stands for an environment; null: nobody was ever granted it.
create or replace function environment_type(environment integer) returns regtype
language sql stable as $$
    select to_regtype(quote_ident(@name@) || '.environment_' || environment)
$$;
