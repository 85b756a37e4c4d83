//! A large backlog. One process fills it, drains half and is killed. Another reopens and measures it, so that
//! the memory figure excludes the fill.

use std::path::Path;
use std::process::{Command as Process, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use millpond_load::Processes;
use millpond_rules::queue::spec::QueueSpec;
use serde_json::{Value, json};

use super::{figures, times};
use crate::Options;
use crate::load::{LoopResults, SendOptions, Target, closed_loop, fill};

/// The variable that marks the filler process.
const FILLER: &str = "MILLPOND_BENCH_FILL";
const SMALL_BACKLOG: u64 = 10_000;
const TURNS: u32 = 15;

/// Runs the scenario. The filler process runs it again by `name`, and is killed with `leased` messages leased.
pub(super) async fn run(path: &Path, options: &Options, name: &str, leased: u64) -> anyhow::Result<Value> {
    let scale = options.scale.unwrap_or(10_000_000);
    if let Ok(directory) = std::env::var(FILLER) {
        fill_and_drain(Path::new(&directory), options, scale, leased).await?;
    }
    let filled = Instant::now();
    let mut filler = Process::new(std::env::current_exe()?)
        .args(["run", name, "--scale", &scale.to_string()])
        .args(["--data-bytes", &options.data_bytes.to_string()])
        .arg("--directory")
        .arg(&options.directory)
        .env(FILLER, path)
        .stdout(Stdio::null())
        .spawn()
        .context("starting the process that fills")?;
    let status = filler.wait()?;
    ensure!(!status.success(), "the process that fills was to be killed, it ended with {status}");
    let filled = filled.elapsed();

    let begun = Instant::now();
    let target = Target::open(path, options.data_bytes).await?;
    let leases = target.lease("bench", 1, Duration::from_secs(20)).await?;
    let first_lease = begun.elapsed();
    ensure!(leases.len() == 1, "no lease after the restart");
    let mut result = compare(&target, options).await?;
    result["backlog"] = json!(scale / 2);
    result["leased"] = json!(leased);
    result["first_lease_seconds"] = json!(first_lease.as_secs_f64());
    result["fill_and_drain_seconds"] = json!(filled.as_secs_f64());
    Ok(result)
}

/// Alternates between the large backlog and a small one, so that a change in the machine's speed affects both.
async fn compare(large: &Target, options: &Options) -> anyhow::Result<Value> {
    let directory = tempfile::Builder::new().prefix("millpond-bench-").tempdir_in(&options.directory)?;
    let small = Target::open(directory.path(), options.data_bytes).await?;
    small.create("bench", QueueSpec::default()).await?;
    fill(&small, "bench", SMALL_BACKLOG, &SendOptions::default()).await?;
    let (warm_up, measure) = times(options);
    let mut result = figures(&lifecycles(large, warm_up, measure).await?);
    let (warm_up, measure) = (warm_up / TURNS, measure / TURNS);
    let mut ratios = Vec::new();
    for _ in 0..TURNS {
        let baseline = lifecycles(&small, warm_up, measure).await?.per_second;
        let rate = lifecycles(large, warm_up, measure).await?.per_second;
        ratios.push((rate / baseline * 100.0).round() / 100.0);
    }
    small.engine.shut_down().await;
    ratios.sort_by(f64::total_cmp);
    result["ratios_to_small_backlog"] = json!(ratios);
    Ok(result)
}

async fn lifecycles(target: &Target, warm_up: Duration, measure: Duration) -> anyhow::Result<LoopResults> {
    let caller = target.clone();
    closed_loop(target, 256, warm_up, measure, move |_, _| {
        let caller = caller.clone();
        async move { caller.lifecycle("bench").await }
    })
    .await
}

async fn fill_and_drain(path: &Path, options: &Options, scale: u64, leased: u64) -> anyhow::Result<()> {
    let target = Target::open(path, options.data_bytes).await?;
    // The default limit would stop further leases.
    let spec = QueueSpec { leased_max: 200_000, ..QueueSpec::default() };
    target.create("bench", spec).await?;
    fill(&target, "bench", scale, &SendOptions::default()).await?;
    let filled_kib = Processes::Own.peak_memory_kib();
    let mut tasks = Vec::new();
    let calls = scale / 2 / 100 / 16;
    for _ in 0..16 {
        let target = target.clone();
        tasks.push(tokio::spawn(async move {
            for _ in 0..calls {
                let leases = target.lease("bench", 100, Duration::from_secs(20)).await?;
                target.ack("bench", leases).await?;
            }
            anyhow::Ok(())
        }));
    }
    for task in tasks {
        task.await??;
    }
    for _ in 0..leased / 100 {
        target.lease("bench", 100, Duration::from_secs(20)).await?;
    }
    eprintln!(
        "filled and drained: peak {} KiB after filling, {} in all",
        filled_kib,
        Processes::Own.peak_memory_kib()
    );
    // Simulates a crash.
    let me = std::process::id().to_string();
    Process::new("kill").args(["-9", &me]).status()?;
    std::future::pending().await
}
