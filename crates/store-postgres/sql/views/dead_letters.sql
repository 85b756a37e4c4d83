create or replace view dead_letters with (security_barrier) as
select * from messages where state = 'dead';
comment on view dead_letters is 'Messages that are out of attempts, and why.';
