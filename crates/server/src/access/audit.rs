//! The audit log: one line per administrative request by an authenticated caller, including refused ones.
//!
//! A line holds the method and URL, never headers or bodies, which is where secrets travel.

use axum::http::StatusCode;
use axum::http::request::Parts;

use super::{Caller, Kind};
use crate::http::extract::Target;
use crate::operation::{Mount, Operation};

/// The log target of audit lines, which are written at level `info`.
pub const AUDIT_TARGET: &str = "millpond_audit";

/// Logs that a declaration has created or changed a queue. Its request is not audited, because workers keep repeating it.
pub(crate) fn audit_declaration(caller: &Caller, target: &Target<'_>, queue: &str) {
    if caller.kind != Kind::Anonymous {
        tracing::info!(target: AUDIT_TARGET, caller = caller.id, environment = target.environment.text, queue, "declared a job queue");
    }
}

/// Writes its line when dropped, so that a client cannot escape the log by disconnecting.
pub(crate) struct Audit<'a> {
    caller: &'a Caller,
    operation: &'static str,
    environment: Option<String>,
    parts: &'a Parts,
    request_id: &'a str,
    /// `None` if the client disconnected first. The request may still have been applied.
    pub(crate) status: Option<StatusCode>,
}

impl<'a> Audit<'a> {
    /// Returns `None` if the request is not audited.
    pub(crate) fn begin<H>(
        caller: &'a Caller,
        operation: &Operation<H>,
        target: &Target<'_>,
        parts: &'a Parts,
        request_id: &'a str,
    ) -> Option<Self> {
        (operation.permission.is_audited() && caller.kind != Kind::Anonymous).then(|| {
            let environment =
                (operation.mount == Mount::Environment).then(|| target.environment.text.clone());
            Self { caller, operation: operation.label, environment, parts, request_id, status: None }
        })
    }
}

impl Drop for Audit<'_> {
    fn drop(&mut self) {
        tracing::info!(
            target: AUDIT_TARGET,
            request_id = self.request_id,
            caller = self.caller.id,
            operation = self.operation,
            environment = self.environment,
            method = self.parts.method.as_str(),
            url = self.parts.uri.path_and_query().map(|url| url.as_str()),
            status = self.status.map(|status| status.as_u16()),
            "administrative request"
        );
    }
}
