-- Takes back what the owner's default privileges gave to other roles when these objects were made: those are meant for the tables of an
-- application, and here would open all environments.
create or replace function revoke_defaults(objects text) returns void
language plpgsql volatile as $$
declare
    other pg_catalog.text;
begin
    for other in select distinct case a.grantee when 0 then 'public' else quote_ident(pg_get_userbyid(a.grantee)) end
        from pg_default_acl d, aclexplode(d.defaclacl) a
        where pg_get_userbyid(d.defaclrole) = current_user and a.grantee <> d.defaclrole
    loop
        execute format('revoke all on %s from %s', objects, other);
    end loop;
end $$;
