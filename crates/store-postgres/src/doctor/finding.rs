//! The result of one check. Every result other than a pass has a remedy.

/// The outcome of a check, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Verdict {
    /// The check passed.
    Ok,
    /// The check could not run.
    Skipped,
    /// A server would run, but slowly or at a risk.
    Warning,
    /// A server would not start, or would refuse requests.
    Error,
}

/// One result of `millpond doctor`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Finding {
    /// The check's stable name.
    pub check: &'static str,
    /// The outcome.
    pub verdict: Verdict,
    /// The observation.
    pub detail: String,
    /// The remedy, unless the check passed.
    pub remedy: Option<String>,
}

impl Finding {
    /// Creates a finding with [`Verdict::Ok`].
    pub fn ok(check: &'static str, detail: impl Into<String>) -> Self {
        Self { check, verdict: Verdict::Ok, detail: detail.into(), remedy: None }
    }

    /// Creates a finding with [`Verdict::Skipped`].
    pub fn skipped(check: &'static str, detail: impl Into<String>, remedy: &str) -> Self {
        Self { verdict: Verdict::Skipped, ..Self::error(check, detail, remedy) }
    }

    /// Creates a finding with [`Verdict::Warning`].
    pub fn warning(check: &'static str, detail: impl Into<String>, remedy: &str) -> Self {
        Self { verdict: Verdict::Warning, ..Self::error(check, detail, remedy) }
    }

    /// Creates a finding with [`Verdict::Error`].
    pub fn error(check: &'static str, detail: impl Into<String>, remedy: &str) -> Self {
        Self { check, verdict: Verdict::Error, detail: detail.into(), remedy: Some(remedy.to_owned()) }
    }

    /// Creates the warning for a server that is stalled, or has missed a renewal of its lease.
    pub fn late_owner(detail: String) -> Self {
        let remedy = "give its container CPU time between requests too, or run a worker or `millpond serve` on a host \
                      that is not throttled; if it has crashed, the next server takes over";
        Self::warning("owner", detail, remedy)
    }
}
