//! Runs the rounds. Each round starts every server, runs all scenarios on it and stops it.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use clap::ValueEnum as _;
use millpond_load::{
    Figures, LoadOptions, Processes, Progress, Scenario, block_on, describe, measure_flush, sum_up,
};
use serde_json::{Map, Value, json};

use crate::RunOptions;
use crate::daemon::first_line;
use crate::peers::beanstalkd::Beanstalkd;
use crate::peers::client::ThroughClient;
use crate::peers::millpond::Own;
use crate::peers::nats::Nats;
use crate::peers::postgresql::{Database, HANDLER_BATCH, OnDatabase, SETTINGS, load};
use crate::peers::rabbitmq::Rabbitmq;
use crate::peers::redis::Redis;
use crate::peers::{Family, Peer, Server, program};

/// The sends scenario is last because it leaves messages behind. Each scenario of the PostgreSQL family gets
/// its own database, because in some peers the leftovers of one load slow down the next.
const SCENARIOS: [Scenario; 4] = [Scenario::Lifecycle, Scenario::Batches, Scenario::Latency, Scenario::Sends];

pub(crate) fn run(options: &RunOptions) -> anyhow::Result<String> {
    let report = block_on(measure_all(options))?;
    Ok(format!("{}\n", serde_json::to_string_pretty(&report)?))
}

/// A peer and its results, by scenario and round.
struct Measured {
    peer: Peer,
    version: String,
    rounds: [Vec<Figures>; SCENARIOS.len()],
}

async fn measure_all(options: &RunOptions) -> anyhow::Result<Value> {
    let of_family = |peer: &&Peer| peer.family() == options.family;
    let all: Vec<Peer> = Peer::value_variants().iter().filter(of_family).copied().collect();
    let chosen = if options.peers.is_empty() { &all } else { &options.peers };
    let mut measured = Vec::new();
    for &peer in chosen {
        measured.push(Measured { peer, version: version(peer, options)?, rounds: Default::default() });
    }
    let rounds = options.load.rounds;
    let progress = Progress::new(rounds * (chosen.len() * SCENARIOS.len()) as u64);
    let mut flushes = Vec::new();
    // Clusters are created in the temporary directory.
    let files = match options.family {
        Family::Postgresql => std::env::temp_dir(),
        Family::Servers => options.directory.clone(),
    };
    for round in 1..=rounds {
        flushes.push(measure_flush(&files)?.p50_micros);
        for own in &mut measured {
            let name = own.peer.name();
            let turn = Turn { options, progress: &progress, label: format!("{name}, round {round}") };
            let figures = turn.measure(own.peer).await;
            let figures = figures.with_context(|| format!("measuring {name}"))?;
            for (rounds, figures) in own.rounds.iter_mut().zip(figures) {
                rounds.push(figures);
            }
        }
    }
    Ok(report(&options.load, &flushes, &measured))
}

fn version(peer: Peer, options: &RunOptions) -> anyhow::Result<String> {
    let flag = |program: &Path, flag: &str| first_line(Command::new(program).arg(flag));
    match peer {
        Peer::Millpond | Peer::MillpondClient | Peer::MillpondJobs => flag(&options.millpond, "--version"),
        Peer::MillpondPostgresql | Peer::MillpondJobsPostgresql => {
            Ok(format!("{}, {}", flag(&options.millpond, "--version")?, server_version()?))
        }
        Peer::PgBoss => on_node("pg-boss"),
        Peer::GraphileWorker => on_node("graphile-worker"),
        Peer::Redis | Peer::RedisMultiplexed => flag(Path::new("redis-server"), "--version"),
        Peer::Bullmq => {
            let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/bullmq/package.json");
            let manifest: Value = serde_json::from_str(&std::fs::read_to_string(manifest)?)?;
            let version = manifest["dependencies"]["bullmq"].as_str().unwrap_or_default();
            Ok(format!("{version}, Node {}", flag(Path::new("node"), "--version")?))
        }
        Peer::Rabbitmq => first_line(&mut Rabbitmq::version()),
        Peer::NatsSync => flag(&options.nats_server, "--version"),
        Peer::Beanstalkd => flag(Path::new("beanstalkd"), "-v"),
    }
}

/// Returns the versions of a Node library and of Node.
fn on_node(library: &str) -> anyhow::Result<String> {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/postgresql/");
    let manifest: Value =
        serde_json::from_str(&std::fs::read_to_string(format!("{directory}package.json"))?)?;
    let version = manifest["dependencies"][library].as_str().unwrap_or_default();
    Ok(format!("{version}, Node {}", first_line(Command::new("node").arg("--version"))?))
}

/// Returns the version and settings of the PostgreSQL that the whole family uses.
fn server_version() -> anyhow::Result<String> {
    let rows = Database::start()?.cluster().sql("postgres", "show server_version")?;
    let version = rows.into_iter().flatten().next().flatten().context("it has a version")?;
    let settings = SETTINGS.iter().map(|(name, value)| format!("{name} = {value}"));
    Ok(format!("PostgreSQL {version} with {}", settings.collect::<Vec<_>>().join(", ")))
}

/// Returns the current commit and whether the working tree is dirty. Empty outside a checkout.
fn commit() -> String {
    let mut git = Command::new("git");
    git.args(["-C", env!("CARGO_MANIFEST_DIR"), "describe", "--always", "--dirty", "--exclude=*"]);
    first_line(&mut git).unwrap_or_default()
}

struct Turn<'a> {
    options: &'a RunOptions,
    progress: &'a Progress,
    label: String,
}

impl Turn<'_> {
    async fn measure(&self, peer: Peer) -> anyhow::Result<Vec<Figures>> {
        let made = tempfile::Builder::new().prefix("bench-peers-").tempdir_in(&self.options.directory)?;
        let (directory, data_bytes): (PathBuf, _) =
            (made.path().canonicalize()?, self.options.load.data_bytes);
        match peer {
            Peer::Millpond => self.all(&Own::start(&self.options.millpond, &directory, data_bytes)?).await,
            Peer::Redis => self.all(&Redis::start(&directory, data_bytes).await?).await,
            Peer::RedisMultiplexed => {
                self.all(&Redis::start(&directory, data_bytes).await?.multiplexed()).await
            }
            Peer::MillpondClient => {
                self.all(&ThroughClient(Own::start(&self.options.millpond, &directory, data_bytes)?)).await
            }
            Peer::MillpondJobs => {
                let server = Own::start(&self.options.millpond, &directory, data_bytes)?;
                self.all_by_program("millpond/load.mjs", server.url(), server.processes()).await
            }
            Peer::Bullmq => {
                let redis = Redis::start(&directory, data_bytes).await?;
                self.all_by_program("bullmq/load.mjs", &redis.port.to_string(), redis.processes()).await
            }
            Peer::MillpondJobsPostgresql => {
                let mut figures = Vec::new();
                for scenario in SCENARIOS {
                    let server = OnDatabase::start(&self.options.millpond, data_bytes)?;
                    let target = (server.server().url(), server.processes());
                    figures.push(self.on_database(peer, scenario, target, server.database()).await?);
                }
                Ok(figures)
            }
            Peer::MillpondPostgresql => {
                let mut figures = Vec::new();
                for scenario in SCENARIOS {
                    let server = OnDatabase::start(&self.options.millpond, data_bytes)?;
                    let (queue, processes) = (server.queue("before", 1).await?, server.processes());
                    let before = self.before();
                    Scenario::Latency.measure(&queue, &before, Some(processes), self.progress).await?;
                    figures.push(self.scenario(&server, scenario).await?);
                }
                Ok(figures)
            }
            Peer::PgBoss | Peer::GraphileWorker => {
                let mut figures = Vec::new();
                for scenario in SCENARIOS {
                    let database = Database::start()?;
                    let target = (&*database.url(), database.processes());
                    figures.push(self.on_database(peer, scenario, target, Some(&database)).await?);
                }
                Ok(figures)
            }
            Peer::Rabbitmq => self.all(&Rabbitmq::start(&directory, data_bytes).await?).await,
            Peer::Beanstalkd => self.all(&Beanstalkd::start(&directory, data_bytes).await?).await,
            Peer::NatsSync => {
                let binary = &self.options.nats_server;
                self.all(&Nats::start(binary, &directory, data_bytes).await?).await
            }
        }
    }

    async fn on_database(
        &self,
        peer: Peer,
        scenario: Scenario,
        (url, processes): (&str, Processes),
        database: Option<&Database>,
    ) -> anyhow::Result<Figures> {
        program::measure(load(peer), url, processes, Scenario::Latency, &self.before()).await?;
        self.one(
            scenario,
            database,
            program::measure(load(peer), url, processes, scenario, &self.options.load),
        )
        .await
    }

    /// Returns the options of the unmeasured first run on a new database, in which the peer creates its
    /// tables and runs briefly at a low rate.
    fn before(&self) -> LoadOptions {
        LoadOptions { seconds: 1, ..self.options.load.clone() }
    }

    async fn all<S: Server>(&self, server: &S) -> anyhow::Result<Vec<Figures>> {
        let mut figures = Vec::new();
        for scenario in SCENARIOS {
            figures.push(self.scenario(server, scenario).await?);
        }
        Ok(figures)
    }

    async fn scenario<S: Server>(&self, server: &S, scenario: Scenario) -> anyhow::Result<Figures> {
        let measured = async {
            let queue = server.queue(scenario.name(), self.options.load.connections).await?;
            let handler_batch = server.database().map_or(1, |_| HANDLER_BATCH);
            let load = LoadOptions { handler_batch, ..self.options.load.clone() };
            scenario.measure(&queue, &load, Some(server.processes()), self.progress).await
        };
        self.one(scenario, server.database(), measured).await
    }

    async fn all_by_program(
        &self,
        script: &str,
        target: &str,
        server: Processes,
    ) -> anyhow::Result<Vec<Figures>> {
        let mut figures = Vec::new();
        for scenario in SCENARIOS {
            let mut node = tokio::process::Command::new("node");
            node.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(script));
            let measured = program::measure(node, target, server, scenario, &self.options.load);
            figures.push(self.one(scenario, None, measured).await?);
        }
        Ok(figures)
    }

    /// Runs one scenario, and measures the database's growth per message.
    async fn one(
        &self,
        scenario: Scenario,
        database: Option<&Database>,
        measured: impl Future<Output = anyhow::Result<Figures>>,
    ) -> anyhow::Result<Figures> {
        self.progress.begin(format!("{}, {}", self.label, scenario.name()));
        let before = database.map(Database::stored_bytes).transpose()?;
        let mut figures = measured.await.with_context(|| scenario.name())?;
        if let (Some(database), Some(before)) = (database, before) {
            let seconds = self.options.load.measured() + self.options.load.warm_up();
            let messages = figures.messages_per_second * seconds.as_secs_f64();
            let grown = database.stored_bytes()? - before;
            figures.further.push(("database_bytes_per_message", grown / messages.max(1.0)));
        }
        self.progress.end();
        Ok(figures)
    }
}

fn report(load: &LoadOptions, flushes: &[f64], measured: &[Measured]) -> Value {
    let peers = measured.iter().map(|own| {
        let scenarios = SCENARIOS.iter().zip(&own.rounds).map(|(scenario, rounds)| {
            let figures = sum_up(rounds).into_iter().map(|(name, all)| (name.to_owned(), all.json()));
            (scenario.name().to_owned(), Value::Object(figures.collect()))
        });
        json!({
            "name": own.peer.name(),
            "version": own.version,
            "durability": own.peer.durability(),
            "client": own.peer.client(),
            "scenarios": Value::Object(scenarios.collect::<Map<_, _>>()),
        })
    });
    json!({
        "machine": describe(),
        "commit": commit(),
        "flush_p50_micros": flushes,
        "family": if measured.iter().any(|own| own.peer.family() == Family::Postgresql) { "postgresql" } else { "servers" },
        "settings": {
            "seconds": load.seconds,
            "warm_up_seconds": load.warm_up,
            "callers": load.connections,
            "data_bytes": load.data_bytes,
            "latency_messages_per_second": load.rate,
        },
        "peers": peers.collect::<Vec<_>>(),
    })
}
