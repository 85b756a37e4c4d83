//! The permission that an operation requires. Every row of the table of operations must state one.

use millpond_api::access::Scope::{self, Admin, Publish, Read, Write};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Permission {
    /// No credential.
    Public,
    /// Any valid credential.
    Authenticated,
    /// Reads resources or messages.
    Reads,
    /// Sends messages.
    Sends,
    /// Leases or settles messages.
    Consumes,
    /// Carries calls that send or consume, each of which is checked again.
    Combines,
    /// Downloads a payload, which both readers and workers do.
    Downloads,
    /// Changes resources.
    Manages,
    /// Creates triggers or schedules. Both lead to sends, so this needs that scope too.
    Deploys,
    /// Administers something within the credential's parent.
    Administers,
    /// Administers the server, which needs a credential for the whole server.
    AdministersServer,
}

impl Permission {
    /// Returns the alternatives: a caller needs every scope in one of them.
    pub(crate) fn scopes(self) -> &'static [&'static [Scope]] {
        match self {
            Self::Public | Self::Authenticated => &[&[]],
            Self::Reads => &[&[Read]],
            Self::Sends => &[&[Publish]],
            Self::Consumes | Self::Manages => &[&[Write]],
            Self::Combines => &[&[Publish], &[Write]],
            Self::Downloads => &[&[Read], &[Write]],
            Self::Deploys => &[&[Write, Publish]],
            Self::Administers | Self::AdministersServer => &[&[Admin]],
        }
    }

    /// Returns whether requests are written to the audit log.
    pub(crate) fn is_audited(self) -> bool {
        matches!(self, Self::Manages | Self::Deploys | Self::Administers | Self::AdministersServer)
    }
}
