//! Tests of the threaded engine, with the memory store and a manual clock.

mod support;
mod uploads;

mod backups;
mod bulk;

mod environments;
mod external;
mod failures;
mod lifecycle;
mod responses;
mod rounds;
mod writers;
