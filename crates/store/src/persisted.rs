//! Column encodings that the stores and the export format share: integer codes and JSON text.
//!
//! The JSON formats are serde definitions that mirror the types of the core, so a change in the core cannot silently change
//! what is stored.

mod adapters;
mod answer;
mod codes;
mod job;
mod live;
mod queue_view;
mod record;
mod spec;

pub use answer::{answer_from_text, answer_to_text};
pub use codes::{
    RoleColumns, data_kind_code, data_kind_of, dead_reason_code, dead_reason_of, hold_code, hold_of,
    role_columns, role_of, state_code, state_of,
};
pub use job::{FormerRecord, JobColumns};
pub use live::{LIVE_BYTES, live_from_bytes, live_to_bytes};
pub use record::{
    external_job_from_json, job_range_to_text, record_from_text, record_key_to_text, record_to_text,
};
pub use spec::{queue_spec_from_text, queue_spec_to_text, trigger_spec_from_text, trigger_spec_to_text};
