//! The options of `millpond job retry` that start from a step, or correct the payload.

use clap::{ArgGroup, Args};
use millpond_client::jobs::{DiscardedStep, JobRepair, JobTarget, NewRepair};
use serde_json::json;
use serde_json::value::RawValue;

use super::failure::failed;
use super::{id, input};
use crate::commands::Common;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{count_of, when};

#[derive(Debug, Args)]
#[command(group(
    ArgGroup::new("change")
        .args(["from_step", "from_step_number", "data"])
        .multiple(true)
        .conflicts_with_all(["steps", "discard_steps"])
))]
pub(super) struct Repair {
    /// Run one failed or cancelled job again from this step, with whatever started after its outcome
    #[arg(long, value_name = "NAME")]
    from_step: Option<String>,

    /// The same for the step with this number in `job steps --json`, if several have its name
    #[arg(long, value_name = "NUMBER", conflicts_with = "from_step")]
    from_step_number: Option<u32>,

    /// Correct the payload of one failed or cancelled job; - reads it from stdin
    #[arg(long, value_name = "DATA", allow_negative_numbers = true)]
    data: Option<String>,

    /// Let this further step be discarded although it has had an effect; repeatable
    #[arg(long, value_name = "NAME", requires = "change")]
    discard: Vec<String>,

    /// Only list the steps that would be discarded
    #[arg(long, requires = "change")]
    validate_only: bool,
}

impl Repair {
    pub(super) fn is_given(&self) -> bool {
        self.from_step.is_some() || self.from_step_number.is_some() || self.data.is_some()
    }

    pub(super) async fn run(&self, common: &Common, queue: &str, jobs: &[JobTarget]) -> Outcome {
        let [JobTarget { id, lease_generation: None, .. }] = jobs else {
            let why = "--from-step, --from-step-number and --data take one job, without a lease generation";
            return Err(
                Failure::new(Exit::WrongUsage, "cannot retry these jobs", why).advise("pass one job ID")
            );
        };
        let mut repair = NewRepair::default();
        repair.from_step.clone_from(&self.from_step);
        repair.from_step_number = self.from_step_number;
        repair.data = input::payload(self.data.as_deref()).await?;
        repair.discard.clone_from(&self.discard);
        repair.validate_only = self.validate_only;
        let api = common.client()?.jobs();
        let failed = |error| failed(&format!("retry job {id} of {queue}"), &error);
        let uuid = id::uuid(&api, queue, id).await.map_err(failed)?;
        if repair.data.as_deref().is_some_and(|data| !is_encoded(data))
            && is_encoded(&api.get(queue, &uuid).await.map_err(failed)?.data)
        {
            let why = "its payload is encoded, and --data would store the new one unencoded";
            return Err(Failure::usage(format!("cannot correct job {id} of {queue}"), why)
                .advise("retry it with an SDK that has the application's codec"));
        }
        let discarded = api.repair(queue, &uuid, &repair).await.map_err(failed)?;
        let ids = if self.validate_only { Vec::new() } else { vec![uuid] };
        let result = json!({ "ids": ids, "skipped_ids": [], "discarded": discarded });
        common.format.show(&result, || self.summary(&discarded))?;
        Ok(Exit::Done)
    }

    fn summary(&self, discarded: &[DiscardedStep]) -> String {
        let verbs =
            if self.validate_only { "would retry 1 job and discard" } else { "retried 1 job and discarded" };
        let name = |step: &DiscardedStep| {
            let needs_flag = self.validate_only && step.must_be_listed;
            format!("{:?}{}", step.name, if needs_flag { " (needs --discard)" } else { "" })
        };
        let names: Vec<_> = discarded.iter().map(name).collect();
        let separator = if names.is_empty() { "" } else { ": " };
        format!("{verbs} {}{separator}{}", count_of(names.len() as u64, "step"), names.join(", "))
    }
}

/// Returns whether an SDK's codec has encoded a payload, or a part of it.
fn is_encoded(payload: &RawValue) -> bool {
    payload.get().contains(r#""$encoded":"#)
}

/// Describes a repair in a job's history.
pub(super) fn describe(repair: &JobRepair) -> String {
    let from = repair.from_step.as_ref().map(|name| format!(" from step {name:?}")).unwrap_or_default();
    let input = if repair.input_changed { " with a new payload" } else { "" };
    format!("retried{from}{input} at {}", when(repair.time))
}
