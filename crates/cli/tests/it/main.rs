//! Tests of the binary itself.

mod access;
mod connecting;
mod database;
mod deploys;
mod documents;
mod events;
mod examples;
mod job_transfers;
mod job_workers;
mod jobs;
mod json;
mod lists;
mod moving;
mod process;
mod quick_starts;
mod refusals;
mod released;
mod schema;
mod sends;
mod serving;
mod starting;
mod topics;
mod triggers;
mod verbs;
mod works;
