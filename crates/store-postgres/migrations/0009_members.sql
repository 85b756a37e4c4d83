-- The servers that share the schema.

create table member (
    id              uuid        primary key, -- equals server.id while the member is active
    name            text        not null,
    url             text        not null,
    version         text        not null,
    started_at      timestamptz not null,
    seen_at         timestamptz not null
) with (fillfactor = 10);
comment on table member is 'The active server and the standby servers, with the addresses that requests are forwarded to. Each renews its row every second.';

select revoke_defaults('member');
