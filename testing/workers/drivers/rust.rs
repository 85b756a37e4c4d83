//! The driver for the Rust client's job worker. README.md describes the protocol.

use std::env::var;
use std::error::Error;
use std::time::Duration;

use millpond_client::jobs::{ActiveJob, JobFailure, JobWorker, JobWorkerEvent};
use millpond_client::{CancellationToken, Client};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};

async fn handle(active: ActiveJob) -> Result<String, JobFailure> {
    let port: u16 = var("CONTROL_PORT")?.parse()?;
    let (reader, mut writer) = TcpStream::connect(("127.0.0.1", port)).await?.into_split();
    writer.write_all(format!("{}\n", active.job.id).as_bytes()).await?;
    let mut commands = BufReader::new(reader).lines();
    let mut is_aborted = false;
    loop {
        let line = tokio::select! {
            biased;
            cause = active.cancelled(), if !is_aborted => {
                is_aborted = true;
                eprintln!("aborted: {cause:?}");
                writer.write_all(b"aborted\n").await?;
                continue;
            }
            line = commands.next_line() => line?.unwrap_or_default(),
        };
        let (command, text): (String, String) = serde_json::from_str(&line)?;
        match command.as_str() {
            "return" => return Ok(text),
            "throw" => return Err(JobFailure::new(text)),
            "log" => active.log(text),
            other => panic!("the Rust driver has no command {other}"),
        }
    }
}

fn print_problem(event: JobWorkerEvent<'_>) {
    match event {
        JobWorkerEvent::Lost { job_id, error } => eprintln!("lost the lease of job {job_id}: {error:?}"),
        JobWorkerEvent::Trouble { error } => eprintln!("trouble: {error}"),
        _ => {}
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let stop = CancellationToken::new();
    let stopper = stop.clone();
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::spawn(async move {
        terminate.recv().await;
        stopper.cancel();
    });
    let worker = JobWorker::new(Client::new(var("SERVER_URL")?)?, "q")
        .concurrency(var("CONCURRENCY")?.parse()?)
        .stop_timeout(Duration::from_secs(var("STOP_SECONDS")?.parse()?))
        .cleanup_timeout(Duration::from_secs(var("CLEANUP_SECONDS")?.parse()?))
        .observe(print_problem);
    eprintln!("{:?}", worker.run(stop, handle).await?);
    Ok(())
}
