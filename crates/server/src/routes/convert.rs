//! Conversion between wire types and core types. It contains no queue logic.

pub(crate) mod alert;
pub(crate) mod app;
pub(crate) mod app_input;
pub(crate) mod evidence;
pub(crate) mod flow;
pub(crate) mod job;
pub(crate) mod job_batch;
pub(crate) mod job_call;
pub(crate) mod job_declaration;
pub(crate) mod job_input;
pub(crate) mod job_queue;
mod job_settings;
pub(crate) mod job_step;
pub(crate) mod job_stream;
pub(crate) mod limit;
pub(crate) mod message;
pub(crate) mod message_why;
pub(crate) mod object;
pub(crate) mod queue;
pub(crate) mod schedule;
pub(crate) mod settle;
pub(crate) mod spec;
pub(crate) mod subscription;
pub(crate) mod trigger;
pub(crate) mod value;
pub(crate) mod why;
pub(crate) mod worker;
