//! Compares SQL sends with plain inserts, at the same number of connections.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use millpond_load::{Figures, LoadOptions, Processes, Progress, Work, block_on, closed_loop, sum_up};
use serde_json::{Map, Value, json};

use super::Binary;
use super::sender::{Insert, Sender};
use crate::peers::Server as _;
use crate::peers::postgresql::{Database, OnDatabase};

const QUEUE: &str = "sent";
/// The interval for polling whether the intake is empty.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Args)]
pub(crate) struct SqlOptions {
    #[command(flatten)]
    binary: Binary,

    #[command(flatten)]
    load: LoadOptions,
}

/// The variants: the kind of write, and whether the server applies the intake concurrently.
const VARIANTS: [(&str, Insert, bool); 4] = [
    ("same", Insert::Same, true),
    ("own", Insert::Own, true),
    ("send_without_server", Insert::Send, false),
    ("send", Insert::Send, true),
];

pub(crate) fn run(options: &SqlOptions) -> anyhow::Result<String> {
    let load = &options.load;
    let mut rounds: [Vec<Figures>; VARIANTS.len()] = Default::default();
    block_on(async {
        let progress = Progress::new(load.rounds * VARIANTS.len() as u64);
        for round in 1..=load.rounds {
            for ((name, insert, serves), figures) in VARIANTS.into_iter().zip(&mut rounds) {
                progress.begin(format!("{name}, round {round}"));
                let measured = measure(options, insert, serves, &progress).await;
                figures.push(measured.context(name)?);
                progress.end();
            }
        }
        Ok(())
    })?;
    let measured = VARIANTS.iter().zip(&rounds).map(|((name, ..), rounds)| {
        let figures = sum_up(rounds).into_iter().map(|(name, all)| (name.to_owned(), all.json()));
        ((*name).to_owned(), Value::Object(figures.collect()))
    });
    let settings = json!({
        "seconds": load.seconds,
        "warm_up_seconds": load.warm_up,
        "rounds": load.rounds,
        "connections": load.connections,
        "data_bytes": load.data_bytes,
    });
    options.binary.report("sql", &settings, &Value::Object(measured.collect::<Map<_, _>>()))
}

async fn measure(
    options: &SqlOptions,
    insert: Insert,
    serves: bool,
    progress: &Progress,
) -> anyhow::Result<Figures> {
    let load = &options.load;
    let mut server = OnDatabase::start(&options.binary.millpond, load.data_bytes)?;
    server.queue(QUEUE, load.connections).await?;
    let mut processes = server.processes();
    let database = || server.database().context("it is in one");
    let sender = Sender::new(database()?, insert, QUEUE, load.data_bytes)?;
    if !serves {
        processes = database()?.processes();
        server.stop()?;
    }
    let work = (Work::Sends, usize::try_from(load.connections)?);
    let mut figures = closed_loop(&sender, work, load, Some(processes), progress).await?;
    if serves && insert == Insert::Send {
        let database = server.database().context("it is in one")?;
        figures.further.extend(drain_intake(database, processes).await?);
    }
    Ok(figures)
}

/// Measures the intake backlog at the last commit, and the time until the server has applied it.
async fn drain_intake(database: &Database, processes: Processes) -> anyhow::Result<[(&'static str, f64); 3]> {
    let left = || -> anyhow::Result<f64> {
        let rows = database.cluster().sql("postgres", "select count(*) from millpond.intake")?;
        Ok(rows.into_iter().flatten().next().flatten().context("a count")?.parse()?)
    };
    let cpu = || processes.server().map_or(0, Processes::cpu_micros);
    let (begun, before, first) = (Instant::now(), cpu(), left()?);
    while left()? > 0.0 {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let each = cpu().saturating_sub(before) as f64 / first.max(1.0);
    Ok([
        ("left_messages", first),
        ("left_seconds", begun.elapsed().as_secs_f64()),
        ("left_server_cpu_micros_per_message", each),
    ])
}
