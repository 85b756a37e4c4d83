//! The responses of the job API. The server writes these types, the dashboard reads them, and their schemas in the
//! OpenAPI document are derived from them, with the doc comments as descriptions.
//!
//! An optional field is omitted, never null, unless it holds a user's JSON.

mod flow;
mod job;
mod queue;
mod result;
mod sample;
mod schedule;
mod settings;
mod value;
mod why;
mod worker;

use serde::Serialize;

pub use flow::{FlowMember, JobFlow, JobFlowStatus, JobReferences, RelatedJob};
pub use job::{
    Attempt, Fetched, FetchedJob, Job, JobCounts, JobList, JobName, JobSource, JobsFetched, LogLine,
};
pub use queue::{
    BlockedKeyList, JobQueue, JobQueueList, JobQueueSpec, JobQueueStatus, JobRateLimit, JobSubscription,
};
pub use result::{
    JobsAffected, JobsCommitted, JobsPurged, JobsRedriven, JobsSent, JobsUpdated, RedriveDestination, SentJob,
};
pub use sample::{Percentile, Sample, SampleList};
pub use schedule::{JobSchedule, JobScheduleList, Occurrence};
pub use settings::{JobGroup, JobSettings, JobTemplate};
pub use value::{Generation, Json, Span, Time};
pub use why::Why;
pub use worker::{
    Cancellation, FetchesAbandoned, HeldJob, Worker, WorkerList, WorkerQueue, WorkerWatchResult,
};

/// Renders a response as JSON.
pub fn render(body: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(body).expect("responses have only strings as keys")
}
