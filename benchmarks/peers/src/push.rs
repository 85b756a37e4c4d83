//! Pushes to a native target, which acks each message and does nothing else.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use clap::Args;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use millpond_load::{OwnServer, Summary, block_on};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Each concurrency, with a backlog that takes it a few seconds.
const LOADS: [(u32, u32); 4] = [(1, 4_000), (16, 20_000), (64, 30_000), (256, 30_000)];
const BATCH: u32 = 100;

#[derive(Args)]
pub(crate) struct PushOptions {
    /// The binaries of Millpond to compare
    #[arg(required = true)]
    binaries: Vec<PathBuf>,

    /// Number of rounds; each runs every binary at every concurrency
    #[arg(long, default_value_t = 5)]
    rounds: u32,

    /// Where the servers' directories are made; they are removed again
    #[arg(long, default_value = ".")]
    directory: PathBuf,
}

pub(crate) fn run(options: &PushOptions) -> anyhow::Result<String> {
    let mut out = "| Binary | Concurrency | Pushes/s | Server CPU (µs) | Commits per 100 |\n| --- | --- | --- | --- | --- |\n".to_owned();
    for (concurrency, messages) in LOADS {
        let mut rounds = vec![Vec::new(); options.binaries.len()];
        for _ in 0..options.rounds {
            for (binary, rounds) in options.binaries.iter().zip(&mut rounds) {
                rounds.push(block_on(drain(binary, &options.directory, concurrency, messages))?);
            }
        }
        for (binary, rounds) in options.binaries.iter().zip(rounds) {
            let [rate, cost, commits] = [0, 1, 2].map(|figure| {
                let spread = |all: Summary| format!("{:.0} ({:.0}–{:.0})", all.median, all.low, all.high);
                Summary::of(rounds.iter().map(|round| round[figure]).collect())
                    .map(spread)
                    .unwrap_or_default()
            });
            writeln!(out, "| {} | {concurrency} | {rate} | {cost} | {commits} |", binary.display())?;
        }
    }
    Ok(out)
}

/// Returns pushes per second, server CPU time per push and commits per 100 pushes, excluding the first fifth
/// of the backlog.
async fn drain(binary: &Path, directory: &Path, concurrency: u32, messages: u32) -> anyhow::Result<[f64; 3]> {
    let directory = tempfile::Builder::new().prefix("bench-push-").tempdir_in(directory)?;
    let server = OwnServer::start(binary, directory.path())?;
    let api =
        Api { url: server.url().to_owned(), client: Client::builder(TokioExecutor::new()).build_http() };
    api.post("/v1/topics?topic_id=load", &json!({})).await?;
    let event = json!({ "id": "1", "source": "/bench", "type": "bench", "data": "x".repeat(254) });
    let batch = json!({ "events": vec![event; BATCH as usize] });
    for _ in 0..messages / BATCH {
        api.post("/v1/topics/load:send", &batch).await?;
    }

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let target = format!("http://{}/", listener.local_addr()?);
    let ((report, mut acks), mut tasks) = (mpsc::unbounded_channel(), JoinSet::new());
    tasks.spawn(serve(listener, api.clone(), report));
    let trigger =
        json!({ "topic": "load", "group": "workers", "target": target, "max_concurrency": concurrency });
    api.post("/v1/triggers?trigger_id=load", &trigger).await?;

    let mut await_acks = async |count| {
        for _ in 0..count {
            acks.recv().await.context("the target has stopped")??;
        }
        anyhow::Ok((Instant::now(), server.processes().cpu_micros(), api.commits().await?))
    };
    let measured = messages - messages / 5;
    let (before, after) = (await_acks(messages / 5).await?, await_acks(measured).await?);
    let measured = f64::from(measured);
    Ok([
        measured / (after.0 - before.0).as_secs_f64(),
        (after.1 - before.1) as f64 / measured,
        (after.2 - before.2) * 100.0 / measured,
    ])
}

async fn serve(listener: TcpListener, api: Api, report: mpsc::UnboundedSender<anyhow::Result<()>>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let (api, report) = (api.clone(), report.clone());
        let handle = service_fn(move |push| {
            let (api, report) = (api.clone(), report.clone());
            async move {
                let reported = report.send(api.ack(push).await);
                reported.map(|()| Response::new(Full::<Bytes>::default())).context("the measurement is over")
            }
        });
        connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), handle));
    }
}

#[derive(Clone)]
struct Api {
    url: String,
    client: Client<HttpConnector, Full<Bytes>>,
}

impl Api {
    async fn ack(&self, push: Request<Incoming>) -> anyhow::Result<()> {
        let handle = push.headers().get("ce-vqsreceipthandle").context("a push without a lease")?;
        let path = format!("/api/v3/topic/load/consumer/workers/lease/{}", handle.to_str()?);
        push.into_body().collect().await?;
        self.call(Method::DELETE, &path, String::new()).await.map(drop)
    }

    async fn commits(&self) -> anyhow::Result<f64> {
        let metrics = self.call(Method::GET, "/metrics", String::new()).await?;
        let count = metrics.lines().find_map(|line| line.strip_prefix("millpond_commits_total "));
        Ok(count.context("the metrics count no commits")?.parse()?)
    }

    async fn post(&self, path: &str, body: &Value) -> anyhow::Result<()> {
        self.call(Method::POST, path, body.to_string()).await.map(drop)
    }

    async fn call(&self, method: Method, path: &str, body: String) -> anyhow::Result<String> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url))
            .header("authorization", "Bearer any")
            .header("content-type", "application/json");
        let (head, body) = self.client.request(request.body(body.into())?).await?.into_parts();
        let body = String::from_utf8(body.collect().await?.to_bytes().into())?;
        ensure!(head.status.is_success(), "{path}: {body}");
        Ok(body)
    }
}
