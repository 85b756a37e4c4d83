-- Lets servers that can reach only the database forward requests to each other. Servers of different versions share
-- these tables during an upgrade, so later migrations must not change their columns or their meaning.

create unlogged table relay_server (
    id              uuid        primary key,    -- also its ID in `server`, while it holds an ownership lease
    name            text        not null,       -- host and process ID, for people
    process         text        not null,       -- as in `server`
    version         text        not null,
    migrations      integer     not null,       -- the last migration that it knows
    role            text        not null,       -- serve, attached or dashboard, in order of precedence
    public_key      bytea       not null,       -- pinned by the servers that connect to it
    term            bigint      not null,       -- its address in `relay_frame`: random, and new each time it reconnects
    is_serving      boolean     not null,       -- whether it accepts connections
    started_at      timestamptz not null default clock_timestamp(),
    seen_at         timestamptz not null default clock_timestamp()
);
comment on table relay_server is 'The running servers that use the relay. Each renews its row every second.';

create unlogged table relay_frame (
    recipient       bigint      not null,       -- a term
    sender          bigint      not null,       -- a term
    connection      bigint      not null,       -- random
    number          bigint      not null,       -- contiguous in each direction: from 0 to the server, from 1 back
    written_at      timestamptz not null default clock_timestamp(),
    opens           boolean     not null,       -- whether the number is 0
    data            bytea,                      -- part of a TLS stream; null closes the connection
    primary key (recipient, opens, connection, number)
);
-- Encrypted data does not compress.
alter table relay_frame alter column data set storage external;
comment on table relay_frame is 'Encrypted requests and responses in transit between servers. The recipient deletes them as it reads them.';

select revoke_defaults('relay_server, relay_frame');
