//! The keys with a role that may call an operation.

use millpond_api::ErrorCode;
use millpond_api::access::{Allowance, Grant, Role};

use crate::error::ApiError;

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
    /// Refuses a key that may not call the operation.
    pub(crate) fn check(&self, grant: &Grant, operation: &str) -> Result<(), ApiError> {
        let denied = |detail| Err(ApiError::new(ErrorCode::CredentialScope, detail));
        if self.roles.contains(&grant.role) {
            if self.is_beyond_queues && !grant.queues.is_empty() {
                let queues = grant.queues.join(", ");
                return denied(format!(
                    "{operation} needs a key for all queues; this one is limited to {queues}"
                ));
            }
            return Ok(());
        }
        match self.allowance.filter(|_| grant.role == Role::Sender) {
            Some(needed) if grant.allow.contains(&needed) => Ok(()),
            Some(needed) => {
                denied(format!("the role sender permits {operation} only with --allow {}", needed.name()))
            }
            None => Err(ApiError::role_refused(grant.role, operation)),
        }
    }
}
