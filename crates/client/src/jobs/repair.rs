//! Retries a failed or cancelled job from a step, or with a new payload.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{AfterUnknown, Jobs, StepKind, StepState};
use crate::call::Call;
use crate::error::Error;
use crate::wire;

/// The request of [`Jobs::repair`]. It needs a step or a payload.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct NewRepair {
    /// The name of the step, sleep, wait or call from which the job runs again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_step: Option<String>,
    /// Its number instead, if several have that name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_step_number: Option<u32>,
    /// The new payload. It needs the right to send. Default: the payload stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<Box<RawValue>>,
    /// The names of the further steps that may be discarded although they have had an effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub discard: Vec<String>,
    /// Whether to only report what would be discarded.
    pub validate_only: bool,
}

/// A step that a repair discards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DiscardedStep {
    /// Its position in the job's list.
    pub number: u32,
    /// Its kind.
    pub kind: StepKind,
    /// Its name.
    pub name: String,
    /// Which use of that kind and name it is, from 1.
    pub occurrence: u32,
    /// Its state before the repair.
    pub state: StepState,
    /// Whether it has had an effect, so that [`NewRepair::discard`] must have its name.
    pub must_be_listed: bool,
}

/// A repair in a job's history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobRepair {
    /// Its time.
    #[serde(with = "wire::time")]
    pub time: SystemTime,
    /// The name of the step from which the job was retried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_step: Option<String>,
    /// The number of steps that it discarded.
    pub discarded_count: u32,
    /// Whether it replaced the payload.
    pub input_changed: bool,
}

#[derive(Deserialize)]
struct Repaired {
    discarded: Vec<DiscardedStep>,
}

impl Jobs {
    /// Queues a failed or cancelled job again. It discards a step and whatever started after that step's outcome was
    /// received, and returns those steps. Any other job refuses it with `invalid_state`.
    pub async fn repair(
        &self,
        queue: &str,
        id: &str,
        repair: &NewRepair,
    ) -> Result<Vec<DiscardedStep>, Error> {
        let call = Call::harmless(&format!("{}:repair", self.job_path(queue, id))).json(repair);
        let repaired: Repaired = self.attempt(call, AfterUnknown::Stop).await.finish()?;
        Ok(repaired.discarded)
    }
}
