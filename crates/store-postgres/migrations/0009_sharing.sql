-- Lets several servers share the schema. A row without a URL still has the schema to itself.

alter table server
    add column url                  text,       -- where other servers forward requests
    add column version              text,
    add column term                 bigint,     -- random, and new each time the server joins
    add column yielded_to           bigint[]    not null default '{}', -- the terms whose environments it has closed
    add column open_environments    integer     not null default 0,
    add column restored_timeline    bigint;     -- the timeline, if it joined after a gap that may hide a restore
comment on table server is 'The servers of this schema. Each renews its row every second, and loses its environments after five seconds without a renewal.';
