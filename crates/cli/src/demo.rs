//! `millpond demo`: a temporary server with a sample workload, for trying the dashboard and the CLI.
//!
//! Nothing is staged: the workload is an ordinary client of the HTTP API. Its history is real work too, done on a
//! clock that starts in the past.

mod api;
mod clock;
mod editor;
mod encoder;
mod endpoint;
mod faults;
mod process;
mod shop;
mod stream;
mod task_worker;
mod tasks;
mod workload;

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use clap::Args;
use millpond_server::{RawSettings, StopSignals};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::output::notice;
use crate::serve::{Listening, announce, runtime, serve_until};
use crate::serve_arguments::LogFormat;
use crate::{log, value};
use clock::{DemoClock, HISTORY};
use editor::Editor;
use tasks::{APPROVAL, ROOT, Story};
use workload::Workload;

#[derive(Debug, Args)]
pub(crate) struct Demo {
    /// Loopback address to listen on; port 0 picks a free port
    #[arg(long, default_value = "127.0.0.1:0", value_name = "ADDRESS:PORT", value_parser = value::loopback)]
    listen: SocketAddr,
}

impl Demo {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let (runtime, signals) = runtime()?;
        log::start(EnvFilter::new("error"), LogFormat::Text);
        runtime.block_on(self.serve(signals))
    }

    async fn serve(&self, mut signals: StopSignals) -> anyhow::Result<()> {
        // Closing the terminal must not leave the data behind either.
        let mut hangup = signal(SignalKind::hangup()).context("cannot install signal handlers")?;
        let directory = tempfile::Builder::new().prefix("millpond-demo-").tempdir();
        let directory = directory.context("cannot create a temporary directory")?;
        let (listen, data_dir) = (self.listen.to_string(), directory.path().to_owned());
        let settings = RawSettings { listen, data_dir, ..RawSettings::default() }.resolve()?;
        let clock = Arc::new(DemoClock::default());
        let until = async |server: &Listening| {
            tokio::select! {
                failed = work(server, &clock) => failed,
                () = signals.received() => Ok(()),
                _ = hangup.recv() => Ok(()),
            }
        };
        serve_until(settings, Some(clock.clone()), None, until).await?;
        let path = directory.path().display().to_string();
        directory.close().with_context(|| format!("cannot remove {path}"))
    }
}

/// Builds the history, announces the server and keeps working. Returns only if that fails to start.
async fn work(server: &Listening, clock: &DemoClock) -> anyhow::Result<()> {
    notice(&format!("Running {} minutes of sample work on a fast clock...", HISTORY.as_secs() / 60));
    let mut workload = Workload::create(server, clock).await.context("cannot set up the sample workload")?;
    workload.catch_up().await.context("the sample workload failed")?;
    announce(&server.url, &server.location)
        .context("cannot write to stdout to announce the listen address")?;
    instructions(&server.url, workload.editor()).lines().for_each(notice);
    workload.run().await;
    Ok(())
}

fn instructions(url: &str, editor: &Editor) -> String {
    let [published, unapproved, failing, held] =
        [Story::Published, Story::Unapproved, Story::Failing, Story::Held]
            .map(|story| editor.example(story).unwrap_or("JOB"));
    let jobs = format!("{url}/ui/queues/{ROOT}/jobs");
    format!(
        "
The workflow {ROOT} calls other workflows, waits for an approval, and publishes a product.

  See a whole run:      {jobs}/{published}
  Approve one:          {jobs}/{unapproved}
  Retry a failed tree:  {jobs}/{failing}

Open the dashboard at {url}/

Or use the CLI in another terminal:

  export MILLPOND_URL={url}
  millpond job list --state waiting
  millpond job steps {ROOT} {failing}
  millpond why {ROOT} {held}
  millpond job signal {ROOT} {unapproved} {APPROVAL}
  millpond queue list

Press Ctrl-C to stop the demo and delete its data."
    )
}
