//! Decides which environments a factory may open: all of them, or its share among several servers.

use std::sync::Arc;

use crate::member::SharedRoster;
use crate::presence::Presence;

#[derive(Clone, Debug)]
pub(crate) struct Ownership {
    pub(crate) presence: Arc<Presence>,
    /// `None` under an exclusive lease.
    pub(crate) roster: Option<Arc<SharedRoster>>,
}

impl Ownership {
    pub(crate) fn owns(&self, environment: &str) -> bool {
        self.roster.as_ref().is_none_or(|roster| roster.read().grants(environment, self.presence.term()))
    }

    /// Returns whether this server does the upkeep that concerns the whole schema. It is chosen like the owner of an
    /// environment.
    pub(crate) fn leads(&self) -> bool {
        self.owns("")
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.roster.as_ref().is_some_and(|roster| roster.read().has_peers())
    }
}
