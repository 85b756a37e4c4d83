//! An authenticated caller, and the checks of its parent, scopes, role, expiry and rate.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use millpond_api::access::{Grant, Parent, Role, Scope};
use millpond_api::{ErrorCode, time};
use millpond_rules::Reach;
use millpond_runtime::Engine;

use super::invalid;
use super::rate::RateLimit;
use crate::error::ApiError;
use crate::http::extract::{Environment, Target};
use crate::operation::{Mount, Operation, Permission, PushToken};

tokio::task_local! {
    /// The caller of the running handler.
    pub(crate) static CALLER: Arc<Caller>;
}

/// Returns the caller of the running handler.
pub(crate) fn caller() -> Arc<Caller> {
    CALLER.with(Arc::clone)
}

/// Returns the queues that the running handler may use.
pub(crate) fn reach() -> Reach {
    CALLER.with(|caller| caller.reach.clone())
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// Any client of an open server.
    Anonymous,
    /// An access key or an OIDC token.
    Key,
    /// The token that accompanies a push.
    Push,
}

pub(crate) struct Caller {
    pub(crate) kind: Kind,
    /// The name in the audit log.
    pub(crate) id: String,
    pub(crate) parent: Parent,
    /// The environment that short paths address, if the parent is exactly one.
    pub(crate) environment: Option<Arc<Environment>>,
    pub(crate) scopes: Vec<Scope>,
    /// The rights of a key that has no scopes.
    pub(crate) grant: Option<Grant>,
    pub(crate) reach: Reach,
    pub(super) expires_at_ms: Option<i64>,
    pub(super) is_revoked: bool,
    pub(super) rate_limit: Option<RateLimit>,
    /// The bytes of request bodies that are buffered for this caller.
    pub(crate) buffered: AtomicUsize,
}

impl Caller {
    pub(super) fn new(kind: Kind, id: String, parent: Parent, scopes: Vec<Scope>) -> Self {
        Self {
            kind,
            id,
            environment: parent.environment().map(|name| Arc::new(Environment::new(name))),
            parent,
            scopes,
            grant: None,
            reach: Reach::default(),
            expires_at_ms: None,
            is_revoked: false,
            rate_limit: None,
            buffered: AtomicUsize::new(0),
        }
    }

    pub(super) fn anonymous() -> Self {
        Self::new(Kind::Anonymous, String::new(), Parent::server(), vec![Scope::Admin])
    }

    /// Checks that the credential is still valid and within its rate limit.
    pub(crate) fn admit(&self, engine: &Engine) -> Result<(), ApiError> {
        self.check(engine)?;
        self.rate_limit.as_ref().map_or(Ok(()), |limit| limit.take(engine.monotonic()))
    }

    /// Checks that the credential is still valid.
    pub(super) fn check(&self, engine: &Engine) -> Result<(), ApiError> {
        if self.is_revoked {
            return Err(invalid(format!("the access key {} was revoked", self.id)));
        }
        if let Some(at) = self.expires_at_ms.filter(|at| *at <= engine.now().as_millis()) {
            return Err(invalid(format!("the credential expired at {}", time::render(at))));
        }
        Ok(())
    }

    /// Checks everything that the table of operations requires.
    pub(crate) fn authorize<H>(&self, operation: &Operation<H>, target: &Target<'_>) -> Result<(), ApiError> {
        if self.kind == Kind::Push && operation.push_token == PushToken::Refused {
            return Err(denied(
                "a push token may only receive by id, settle and send, through the Vercel API",
            ));
        }
        let environment = &target.environment.text;
        match operation.mount {
            Mount::Vercel => self.require_within(environment)?,
            Mount::Environment => self.require_visible(environment)?,
            Mount::Project if target.parameters.get("env").is_some() => self.require_visible(environment)?,
            // Their handlers check or filter by the parent.
            Mount::Project | Mount::Server | Mount::Root => {}
        }
        if let Some(grant) = &self.grant {
            return self.authorize_role(grant, operation, target);
        }
        let alternatives = operation.permission.scopes();
        if !alternatives.iter().any(|scopes| scopes.iter().all(|scope| self.has(*scope))) {
            let names =
                |scopes: &&[Scope]| scopes.iter().map(|scope| scope.name()).collect::<Vec<_>>().join(" and ");
            return Err(self
                .lacks(&alternatives.iter().map(names).collect::<Vec<_>>().join(" or "), "this operation"));
        }
        if operation.permission == Permission::AdministersServer && !self.parent.is_server() {
            return Err(denied(format!(
                "this operation needs a key for the whole server; this one is bound to {}",
                self.parent
            )));
        }
        Ok(())
    }

    fn authorize_role<H>(
        &self,
        grant: &Grant,
        operation: &Operation<H>,
        target: &Target<'_>,
    ) -> Result<(), ApiError> {
        let name = if operation.mount == Mount::Vercel { "the Vercel API" } else { operation.entry.id };
        operation.roles.check(grant, name)?;
        if let Some(queue) = target.parameters.get("queue").or(target.parameters.get("job_queue")) {
            self.reach.check(&percent_encoding::percent_decode_str(queue).decode_utf8_lossy())?;
        }
        Ok(())
    }

    /// Returns whether it may learn the keys and IDs of jobs that it has not named.
    pub(crate) fn lists_jobs(&self) -> bool {
        self.grant.as_ref().is_none_or(|grant| grant.role != Role::Sender)
    }

    pub(crate) fn hides_payloads(&self) -> bool {
        self.grant.as_ref().is_some_and(|grant| grant.no_payloads)
    }

    /// Refuses other roles the requests to an operation that `what` names. A credential with scopes passes.
    pub(crate) fn require_role(&self, roles: &[Role], what: &str) -> Result<(), ApiError> {
        match self.grant.as_ref().filter(|grant| !roles.contains(&grant.role)) {
            Some(grant) => Err(ApiError::role_refused(grant.role, what)),
            None => Ok(()),
        }
    }

    /// Returns the name by which another region checks this caller again, or `None` if it would never accept it.
    pub(crate) fn name_in_other_regions(&self) -> Option<&str> {
        match self.kind {
            Kind::Anonymous => Some("anonymous"),
            Kind::Key if self.id.starts_with("oidc:") => Some("oidc"),
            Kind::Key => Some(&self.id),
            Kind::Push => None,
        }
    }

    pub(crate) fn has(&self, scope: Scope) -> bool {
        self.scopes.iter().any(|own| *own == scope || *own == Scope::Admin)
    }

    /// Checks a scope that only some requests to an operation need. `what` names them.
    pub(crate) fn require(&self, scope: Scope, what: &str) -> Result<(), ApiError> {
        if self.grant.is_some() {
            let roles: &[Role] = match scope {
                Scope::Publish => &[Role::Sender, Role::Worker],
                Scope::Read => &[Role::Worker, Role::Viewer, Role::Operator],
                Scope::Write | Scope::Admin => &[],
            };
            return self.require_role(roles, what);
        }
        if self.has(scope) { Ok(()) } else { Err(self.lacks(scope.name(), what)) }
    }

    fn lacks(&self, needed: &str, what: &str) -> ApiError {
        let own = self.scopes.iter().map(|scope| scope.name()).collect::<Vec<_>>().join(", ");
        let own = if own.is_empty() { "none" } else { &own };
        denied(format!("{what} needs the scope {needed}; the credential has {own}"))
    }

    /// Refuses an org, project or environment outside the parent with 403.
    pub(crate) fn require_within(&self, name: &str) -> Result<(), ApiError> {
        if self.parent.contains(name) {
            return Ok(());
        }
        Err(denied(format!("{name} is outside {}, to which the credential is bound", self.parent)))
    }

    /// Refuses an environment outside the parent with 404.
    fn require_visible(&self, environment: &str) -> Result<(), ApiError> {
        if self.parent.contains(environment) {
            return Ok(());
        }
        let detail = format!(
            "environment {environment} does not exist within {}, to which the credential is bound",
            self.parent
        );
        Err(ApiError::new(ErrorCode::EnvironmentNotFound, detail))
    }
}

fn denied(detail: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::CredentialScope, detail)
}
