//! Confines commands to some queues.
//!
//! Invariant: a confined command neither reads nor changes another queue, except through a stored link, such as a
//! dead-letter queue or a job's dependants. The queues that it names are checked before it is submitted. Those that it
//! finds in stored rows are checked by its rule, in the step that uses them.

mod named;

use std::fmt;
use std::sync::Arc;

use crate::id::QueueNumber;
use crate::outcome::Rejection;
use crate::state::Core;

/// The queues and named limits that a client may use. Default: all, and topics too.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reach(Option<Arc<Patterns>>);

#[derive(PartialEq, Eq, Debug)]
struct Patterns {
    queues: Vec<String>,
    limits: Vec<String>,
}

fn matches_any(patterns: &[String], name: &str) -> bool {
    patterns
        .iter()
        .any(|pattern| pattern.strip_suffix('*').map_or(name == pattern, |prefix| name.starts_with(prefix)))
}

impl Reach {
    /// Returns the queues that match a pattern, which is a name or a prefix and `*`.
    #[must_use]
    pub fn only(patterns: &[String]) -> Self {
        Self(Some(Arc::new(Patterns { queues: patterns.into(), limits: Vec::new() })))
    }

    /// Returns these queues with the limits that match a pattern.
    #[must_use]
    pub fn with_limits(self, patterns: &[String]) -> Self {
        Self(self.0.map(|own| Arc::new(Patterns { queues: own.queues.clone(), limits: patterns.into() })))
    }

    /// Returns whether a named limit is within it.
    #[must_use]
    pub fn contains_limit(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|patterns| matches_any(&patterns.limits, name))
    }

    pub(crate) fn check_limit(&self, name: &str) -> Result<(), Rejection> {
        if self.contains_limit(name) { Ok(()) } else { Err(Rejection::LimitOutOfReach(name.into())) }
    }

    /// Returns whether it has patterns.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.0.is_some()
    }

    /// Returns whether a name is within it. No pattern matches a topic or a group, whose names have slashes.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.0.as_ref().is_none_or(|patterns| !name.contains('/') && matches_any(&patterns.queues, name))
    }

    /// Checks a name, whether or not its queue exists.
    ///
    /// # Errors
    /// [`Rejection::OutOfReach`].
    pub fn check(&self, name: &str) -> Result<(), Rejection> {
        if self.contains(name) { Ok(()) } else { Err(Rejection::OutOfReach(Some(name.into()), self.clone())) }
    }
}

impl fmt::Display for Reach {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(patterns) => formatter.write_str(&patterns.queues.join(", ")),
            None => formatter.write_str("*"),
        }
    }
}

impl Core {
    /// Returns whether the running command may use a queue.
    pub(crate) fn reaches(&self, queue: QueueNumber) -> bool {
        !self.reach.is_limited()
            || self.queues.get(&queue).is_none_or(|own| self.reach.contains(&own.row.name))
    }

    /// Rejects the running command unless it may use all of these queues.
    pub(crate) fn check_reach(&self, queues: impl IntoIterator<Item = QueueNumber>) -> Result<(), Rejection> {
        let outside = queues.into_iter().find(|queue| !self.reaches(*queue));
        outside.map_or(Ok(()), |queue| self.reach.check(&self.name_of(queue)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_a_whole_name_or_a_prefix_and_matches_no_topic() {
        let reach = Reach::only(&["mail".to_owned(), "to*".to_owned()]);
        assert!(["mail", "to", "tom"].iter().all(|name| reach.contains(name)));
        assert!(!["mails", "Mail", "t", "ato", "topics/mail"].iter().any(|name| reach.contains(name)));
    }
}
