//! The client against an in-process server and against scripted mocks.

mod calls;
mod combining;
mod evidence;
mod job_batches;
mod job_controls;
mod job_endings;
mod job_outputs;
mod job_reports;
mod job_workers;
mod job_workers_in_trouble;
mod jobs;
mod limits;
mod lists;
mod proxy;
mod retries;
mod server;
mod topics;
mod triggers;
mod workers;
mod workers_in_trouble;
