//! Millpond's wire formats: request parsing, response rendering, error codes and limits.
//!
//! This crate does no I/O and has no HTTP framework, runtime or queue logic. It shares no types with the
//! core. The server converts between them, so the wire and storage formats can change independently.
//!
//! Invariant: no input causes a panic. Every parser returns a value or an [`InputError`] that names the
//! field, its value and the expectation (`tests/it/fuzzed.rs`).
//!
//! | Module | Contents |
//! | --- | --- |
//! | [`access`] | scopes and access keys |
//! | [`backup`] | backups |
//! | [`dead_letters`] | listing, replaying and redriving dead letters |
//! | [`deployment`], [`trigger`] | push configuration |
//! | [`duration`], [`time`] | ProtoJSON durations and RFC 3339 timestamps |
//! | [`error_code`], [`problem`], [`input_error`] | error codes, error bodies and validation errors |
//! | [`event`] | CloudEvents in four formats |
//! | [`failures`] | retrying and deleting failures by their error |
//! | [`filter`], [`page`] | filtering and pagination |
//! | [`job`], [`shape`] | the requests of the job API, and the tables that declare them |
//! | [`lease`], [`purge`], [`send`], [`settle`] | requests and responses of the custom verbs |
//! | [`limits`] | input limits |
//! | [`message`], [`queue`], [`name`] | resources and their names |
//! | [`publish`], [`subscription`] | published events and their routing |
//! | [`push`], [`signing_secret`] | push statistics and the signing secret |
//! | [`response`], [`words`] | the responses of the job API, and its enumerations |
//! | [`schema`], [`json_schema`] | the components of the OpenAPI document, and their building blocks |
//! | [`sylphx`] | the errors and resources of the Sylphx API |
//! | [`vercel`] | the Vercel Queues API |
#![warn(missing_docs)]

pub mod access;
pub mod alert;
pub mod app;
pub mod backup;
pub mod dead_letters;
pub mod deployment;
pub mod duration;
pub mod error_code;
pub mod event;
pub mod failures;
pub mod filter;
pub mod input_error;
pub mod job;
pub mod json_schema;
pub mod lease;
pub mod limits;
pub mod message;
pub mod name;
pub mod page;
pub mod problem;
pub mod publish;
pub mod purge;
pub mod push;
pub mod queue;
mod reader;
pub mod response;
pub mod schema;
pub mod send;
pub mod settle;
pub mod shape;
pub mod signing_secret;
pub mod subscription;
pub mod sylphx;
pub mod time;
pub mod trigger;
pub mod vercel;
pub mod words;
pub mod worker;
mod writer;

pub use error_code::ErrorCode;
pub use event::{AttributeValue, DataKind, Event, EventData};
pub use input_error::{Fault, InputError};
pub use problem::{Effect, Problem, Reason};
