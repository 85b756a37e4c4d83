//! Deployments: sets of triggers that are deployed and removed together.

use serde::Serialize;

use crate::input_error::{Fault, InputError};
use crate::limits::{DEPLOYMENT_ID_BYTES_MAX, TRIGGERS_MAX};
use crate::name::check_topic_id;
use crate::push::PushCounts;
use crate::queue::as_time;
use crate::reader::Node;
use crate::trigger::{Trigger, TriggerBody};
use crate::writer;

/// Fields that a client sets.
pub(crate) const DEPLOYMENT_NAMES: &[&str] = &["triggers"];

/// A request that replaces a deployment's triggers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeploymentBody {
    /// Its triggers, in their order: 1 to [`TRIGGERS_MAX`].
    pub triggers: Vec<TriggerBody>,
}

impl DeploymentBody {
    /// Parses a request body.
    pub fn parse(body: &[u8]) -> Result<DeploymentBody, InputError> {
        let root = Node::root(body)?;
        let triggers = root.object(DEPLOYMENT_NAMES)?.require("triggers")?;
        let triggers = triggers.list(1..=TRIGGERS_MAX)?.map(|node| TriggerBody::read(&node));
        Ok(DeploymentBody { triggers: triggers.collect::<Result<_, _>>()? })
    }
}

/// Checks a deployment ID, which must be a valid partition ID and short enough to derive its triggers' IDs.
pub fn check_deployment_id(id: &str) -> Result<(), Fault> {
    if id.len() <= DEPLOYMENT_ID_BYTES_MAX && check_topic_id(id).is_ok() {
        return Ok(());
    }
    let expected = format!("1 to {DEPLOYMENT_ID_BYTES_MAX} letters, digits, '_' and '-'");
    Err(if id.len() > DEPLOYMENT_ID_BYTES_MAX {
        Fault::beyond(DEPLOYMENT_ID_BYTES_MAX, expected)
    } else {
        Fault::new(expected)
    })
}

/// Returns the ID of a deployment's nth trigger, counting from 1.
pub fn trigger_id(deployment: &str, number: usize) -> String {
    format!("{deployment}-{number}")
}

/// The deployment resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Deployment {
    /// `orgs/{o}/projects/{p}/envs/{e}/deployments/{d}`.
    pub name: String,
    /// Its id.
    pub deployment_id: String,
    /// Whether it is the most recent deployment, which also receives messages sent without a partition.
    pub current: bool,
    /// When it was last deployed, in Unix milliseconds.
    #[serde(serialize_with = "as_time")]
    pub create_time: i64,
    /// Its triggers, in the order in which they were given.
    pub triggers: Vec<Trigger>,
    /// The pushes of all its triggers. `None` if this server pushes none of them.
    pub pushes: Option<PushCounts>,
}

impl Deployment {
    /// Renders the resource as JSON.
    pub fn render(&self) -> String {
        serde_json::to_string(self).expect("strings, numbers and structs serialize")
    }
}

/// Renders the list of an environment's deployments.
pub fn render_deployments(deployments: &[Deployment]) -> String {
    let mut out = String::from("{");
    writer::push_name(&mut out, "deployments");
    writer::push_list(&mut out, deployments, |out, deployment| out.push_str(&deployment.render()));
    out.push('}');
    out
}
