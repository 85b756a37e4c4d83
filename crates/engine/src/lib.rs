//! Millpond's embeddable engine. It applies commands in batches (group commit) and returns each outcome once it is
//! durable. Start with [`Engine`]; `examples/embed.rs` is a complete program.
//!
//! This is a facade over `millpond-runtime`, with the types of `millpond-core`.

#![warn(missing_docs)]

mod answer;
mod engine;

pub use answer::{Answer, JobAnswer};
pub use engine::Engine;
pub use millpond_runtime::{
    BackupProgress, BulkDone, EngineError, EngineMetrics, EngineSettings, EngineStats, ExternalRefused,
    Failures, Pin, PushNotice, Receipt, Survey, SurveyPage, Which, clock, histogram,
};

/// The settings of each environment.
pub mod environment {
    pub use millpond_runtime::environment::EnvironmentSettings;
}
