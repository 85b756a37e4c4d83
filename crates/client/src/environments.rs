//! Lists and deletes environments.

use hyper::Method;
use serde::Deserialize;
use serde_json::Value;

use crate::call::{BULK_RESPONSE_TIMEOUT, Call};
use crate::client::{Client, environment_path};
use crate::error::Error;

#[derive(Deserialize)]
struct Named {
    name: String,
}

/// Environment management. Names have the form `orgs/{org}/projects/{project}/envs/{env}`.
impl Client {
    /// Returns the names of the environments that the caller may access.
    ///
    /// # Errors
    /// `credential_scope`.
    pub async fn list_environments(&self) -> Result<Vec<String>, Error> {
        let all: Vec<Named> = self.fetch_all("/v1/environments", "environments").await?;
        Ok(all.into_iter().map(|environment| environment.name).collect())
    }

    /// Deletes an environment and revokes the keys that are bound to it. With `force`, its queues and topics are
    /// deleted too.
    ///
    /// # Errors
    /// `environment_not_found`; `invalid_state` if it is the default environment, or is not empty.
    pub async fn delete_environment(&self, name: &str, force: bool) -> Result<(), Error> {
        let call = Call::unkeyed(Method::DELETE, &environment_path(name)?).query_flag("force", force);
        self.fetch_once::<Value>(call.within(BULK_RESPONSE_TIMEOUT)).await.map(drop)
    }
}
