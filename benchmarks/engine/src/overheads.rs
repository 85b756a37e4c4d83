//! Measures what access keys and non-matching subscriptions cost, as ratios within one run.
//!
//! Each round starts a server with the feature and one without, and loads them in turn in short slices, so that
//! changes in the machine's speed affect both alike.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use millpond_client::{Client, DEFAULT_TOPIC, Event, NewKey, NewQueue, NewSubscription, SendOptions};
use millpond_load::{OwnServer, Summary};
use serde_json::{Value, json};
use tokio::task::JoinSet;

const ADMIN_KEY: &str = "the-admin-key-of-benchmarks";
const QUEUE: &str = "bench";
const PRODUCERS: usize = 64;
const SLICE: Duration = Duration::from_millis(250);
const SLICES: u32 = 12;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The server to measure.
    #[arg(long, default_value = "target/release/millpond")]
    binary: PathBuf,
    /// Rounds for each feature.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Where the servers keep their data.
    #[arg(long, default_value = "target")]
    directory: PathBuf,
}

#[derive(Clone, Copy, PartialEq)]
enum Feature {
    Keys,
    Subscriptions,
}

struct Subject {
    server: OwnServer,
    client: Client,
    messages: u32,
    elapsed: Duration,
    cpu_micros: u64,
    _data: tempfile::TempDir,
}

impl Subject {
    async fn start(options: &Options, feature: Option<Feature>) -> anyhow::Result<Self> {
        let data = tempfile::tempdir_in(&options.directory)?;
        let admin_key = (feature == Some(Feature::Keys)).then_some(("MILLPOND_ADMIN_KEY", ADMIN_KEY));
        let server = OwnServer::start_with(&options.binary, |command| {
            command
                .arg("--data-dir")
                .arg(data.path())
                .args(["--log", "warn,millpond_audit=off"])
                .envs(admin_key)
        })?;
        let with_key = |key: &str| Client::builder(server.url()).api_key(key).build();
        let mut client = with_key(admin_key.map_or("", |(_, key)| key))?;
        client.create_queue(&NewQueue::named(QUEUE)).await?;
        match feature {
            Some(Feature::Keys) => {
                client =
                    with_key(&client.create_key(&NewKey::with_scopes(["events:publish"])).await?.secret)?;
            }
            Some(Feature::Subscriptions) => subscribe(&client).await?,
            None => {}
        }
        Ok(Self { server, client, messages: 0, elapsed: Duration::ZERO, cpu_micros: 0, _data: data })
    }

    /// Sends or publishes single events from concurrent producers for one slice.
    async fn load(&mut self, feature: Feature) -> anyhow::Result<()> {
        let (begun, cpu_before) = (Instant::now(), self.server.processes().cpu_micros());
        let mut producers = JoinSet::new();
        for client in std::iter::repeat_n(self.client.clone(), PRODUCERS) {
            producers.spawn(async move {
                let mut count = 0;
                while begun.elapsed() < SLICE {
                    let events = [Event::new("/shop", "order.paid").text("x".repeat(256))];
                    match feature {
                        Feature::Keys => drop(client.send(QUEUE, &events, &SendOptions::default()).await?),
                        Feature::Subscriptions => drop(client.publish(DEFAULT_TOPIC, &events).await?),
                    }
                    count += 1;
                }
                anyhow::Ok(count)
            });
        }
        self.messages += producers.join_all().await.into_iter().sum::<anyhow::Result<u32>>()?;
        self.elapsed += begun.elapsed();
        self.cpu_micros += self.server.processes().cpu_micros() - cpu_before;
        Ok(())
    }

    fn per_second(&self) -> f64 {
        f64::from(self.messages) / self.elapsed.as_secs_f64()
    }

    fn cpu_per_message(&self) -> f64 {
        self.cpu_micros as f64 / f64::from(self.messages)
    }
}

/// Creates 1,000 subscriptions. A third each miss by exact type, by type prefix and by source.
async fn subscribe(client: &Client) -> anyhow::Result<()> {
    for number in 0..1_000 {
        let mut new = NewSubscription::named(format!("s{number}"));
        new.spec.queue = Some(QUEUE.to_owned());
        match number % 3 {
            0 => new.spec.types = Some(vec![format!("order.{number}")]),
            1 => new.spec.types = Some(vec![format!("order.{number}.*")]),
            _ => new.spec.sources = Some(vec![format!("/shop/{number}")]),
        }
        client.create_subscription(&new).await?;
    }
    Ok(())
}

async fn measure(options: &Options, feature: Feature) -> anyhow::Result<Value> {
    let mut rounds = Vec::new();
    for _ in 0..options.rounds {
        let mut pair = [Subject::start(options, None).await?, Subject::start(options, Some(feature)).await?];
        for _ in 0..SLICES / 2 {
            for index in [0, 1, 1, 0] {
                pair[index].load(feature).await?;
            }
        }
        let [without, with] = &pair;
        rounds.push([
            without.per_second(),
            100.0 * with.per_second() / without.per_second(),
            100.0 * with.cpu_per_message() / without.cpu_per_message(),
        ]);
    }
    let summary =
        |at: usize| Summary::of(rounds.iter().map(|round| round[at]).collect()).map(|summary| summary.json());
    Ok(
        json!({ "baseline_per_second": summary(0), "throughput_percent": summary(1), "server_cpu_percent": summary(2) }),
    )
}

pub(crate) async fn run(options: &Options) -> anyhow::Result<Value> {
    let keys = measure(options, Feature::Keys).await?;
    Ok(json!({ "keys": keys, "subscriptions": measure(options, Feature::Subscriptions).await? }))
}
