-- Subscriptions, access keys and the deletion of environments.

create table record (
    environment     integer     not null,
    key             text        collate "C" not null,
    value           text        not null, -- JSON
    primary key (environment, key)
) with (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
comment on table record is 'Small rows that the server loads in full: subscriptions and fan-outs in progress.';

create table access_key (
    id              text        collate "C" primary key,
    value           text        not null -- JSON
);
comment on table access_key is 'Access keys, including revoked ones. Only a hash of each secret is stored.';

create table deleted_environment (
    number          integer     primary key
);
comment on table deleted_environment is 'Deleted environments whose rows are still being removed.';

select revoke_defaults('record, access_key, deleted_environment');
