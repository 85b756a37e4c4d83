//! Memory with 1,000 queues that all have a backlog and are all being consumed.

use std::path::Path;
use std::time::Duration;

use millpond_load::Processes;
use millpond_rules::queue::spec::QueueSpec;
use serde_json::{Value, json};

use super::{figures, times};
use crate::Options;
use crate::load::{SendOptions, Target, closed_loop, fill};

const QUEUES: u64 = 1_000;

pub(super) async fn run(path: &Path, options: &Options) -> anyhow::Result<Value> {
    let messages = options.scale.unwrap_or(10_000_000);
    let target = Target::open(path, options.data_bytes).await?;
    for number in 0..QUEUES {
        target.create(&format!("q{number}"), QueueSpec::default()).await?;
        fill(&target, &format!("q{number}"), messages / QUEUES, &SendOptions::default()).await?;
    }
    let filled_kib = Processes::Own.peak_memory_kib();
    let (warm_up, measure) = times(options);
    let caller = target.clone();
    let reached = closed_loop(&target, 256, warm_up, measure, move |_, _| {
        let (caller, queue) = (caller.clone(), format!("q{}", fastrand::u64(..QUEUES)));
        async move {
            caller.send(&queue, 10, SendOptions::default()).await?;
            let leases = caller.lease(&queue, 10, Duration::from_secs(20)).await?;
            caller.ack(&queue, leases).await
        }
    })
    .await?;
    let mut result = figures(&reached);
    result["messages"] = json!(messages);
    result["filled_memory_kib"] = json!(filled_kib);
    Ok(result)
}
