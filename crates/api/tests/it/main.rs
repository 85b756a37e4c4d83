//! Tests of requests and responses through the crate's public API.

mod calls;
mod error_pages;
mod event_rules;
mod forms;
mod fuzzed;
mod messages;
mod queues;
mod schemas;
mod topics;
mod triggers;
