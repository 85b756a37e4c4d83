//! Engine settings: thread pools, backpressure limits and timeouts.

use std::collections::HashMap;
use std::time::Duration;

use crate::environment::EnvironmentSettings;

/// The settings of an [`Engine`](crate::Engine).
#[derive(Clone, Copy, Debug)]
pub struct EngineSettings {
    /// The settings applied to each environment.
    pub environment: EnvironmentSettings,
    /// The number of threads that apply commands, shared by all environments. Default: 2.
    pub apply_threads: usize,
    /// The number of threads that commit, each for one environment at a time. Default: 4.
    pub writer_threads: usize,
    /// The number of threads that read from stores, shared by all environments. Default: 2.
    pub reader_threads: usize,
    /// The maximum number of pending commands per environment. More fail with `Overloaded`. Default: 65,536.
    pub mailbox_commands: usize,
    /// The maximum size of pending sends per environment. More fail with `Overloaded`. Default: 64 MiB.
    pub mailbox_bytes: usize,
    /// The number of open environments above which the longest idle are closed. Environments with triggers
    /// stay open, so the limit can be exceeded. Default: 256.
    pub environments_open: usize,
    /// The capacity of the [`Engine::closed_survey`](crate::Engine::closed_survey) cache. Each environment
    /// and each queue takes one entry of about 250 bytes. Default: 20,000.
    pub closed_entries: usize,
    /// How long an environment can be idle before it is closed. Default: 60 s.
    pub idle_close: Duration,
    /// How long commands wait for an unavailable store before they fail. Default: 5 s.
    pub unavailable_wait: Duration,
}

/// The settings that only a server has, because [`EngineSettings`] is part of the embedding API.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    /// The environments that do not use [`EngineSettings::environment`].
    pub environments: HashMap<String, EnvironmentSettings>,
    /// Whether every environment opens [paused](millpond_rules::Core::pause).
    pub paused: bool,
    /// The limits of a store that needs file descriptors for each open environment.
    pub open_limits: Option<OpenLimits>,
}

/// Limits on the number of open environments. Unlike [`EngineSettings::environments_open`], they apply at each opening.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenLimits {
    /// The number at which an idle environment is closed before another opens.
    pub soft: usize,
    /// The number at which no other opens, and its commands fail with `Overloaded`.
    pub hard: usize,
}

impl OpenLimits {
    /// The `what` of that error.
    pub const RESOURCE: &str = "open environments";
}

impl Default for EngineSettings {
    fn default() -> Self {
        Self {
            environment: EnvironmentSettings::default(),
            apply_threads: 2,
            writer_threads: 4,
            reader_threads: 2,
            mailbox_commands: 65_536,
            mailbox_bytes: 64 * 1024 * 1024,
            environments_open: 256,
            closed_entries: 20_000,
            idle_close: Duration::from_secs(60),
            unavailable_wait: Duration::from_secs(5),
        }
    }
}
