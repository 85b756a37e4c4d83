//! The keys with a role that may call an operation.

use millpond_api::access::{Allowance, Grant, Role};

/// The default admits no role.
#[derive(Clone, Copy, Default)]
pub(crate) struct RoleRule {
    pub(crate) roles: &'static [Role],
    /// The allowance that also admits a sender.
    pub(crate) allowance: Option<Allowance>,
    /// Whether it concerns something other than queues, which a key that is limited to queues cannot reach.
    pub(crate) is_beyond_queues: bool,
}

impl RoleRule {
    /// Returns why a key may not call the operation, if so.
    pub(crate) fn objection(&self, grant: &Grant, operation: &str) -> Option<String> {
        if self.roles.contains(&grant.role) {
            return (self.is_beyond_queues && !grant.queues.is_empty()).then(|| {
                format!(
                    "{operation} needs a key for all queues; this one is limited to {}",
                    grant.queues.join(", ")
                )
            });
        }
        match self.allowance.filter(|_| grant.role == Role::Sender) {
            Some(needed) if grant.allow.contains(&needed) => None,
            Some(needed) => {
                Some(format!("the role sender permits {operation} only with --allow {}", needed.name()))
            }
            None => Some(format!("the role {} does not permit {operation}", grant.role.name())),
        }
    }
}
