create or replace view environments with (security_barrier) as
select e.name as environment from environment e where e.number = any (array(select allowed_environments(current_user)))
offset 0;
comment on view environments is 'The environments that the role can access.';
