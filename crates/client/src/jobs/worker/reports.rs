//! Buffers a handler's progress and logs, and sends them in combined reports. One report is in flight at a time,
//! and it is retried unchanged under its number, so lines are stored in order and at most once.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use serde::Serialize;
use serde_json::value::RawValue;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::JobWorkerEvent;
use super::lease::{Lease, REQUEST_TIMEOUT};
use super::run::is_outage;
use super::surrogates::to_well_formed_json;
use crate::combine::lock;
use crate::error::ErrorCode;
use crate::jobs::JobReport;

/// How long lines are collected for one report, and the delay before a failed report is retried.
const INTERVAL: Duration = Duration::from_millis(500);
/// The server's limits. It would drop whatever a larger buffer held.
const PROGRESS_BYTES_MAX: usize = 4_096;
const LINE_BYTES_MAX: usize = 4_096;
const LINES_MAX: usize = 1_000;
const LOG_BYTES_MAX: usize = 64 << 10;
const DROPPED_MAX: u32 = i32::MAX.cast_unsigned();

const TRUNCATED: &str = "… (truncated)";

/// The progress and lines of one attempt that have yet to be sent.
#[derive(Debug, Default)]
pub(super) struct Reports {
    buffer: Mutex<Buffer>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Buffer {
    progress: Option<Box<RawValue>>,
    lines: VecDeque<String>,
    bytes: usize,
    dropped: u64,
}

impl Buffer {
    fn is_empty(&self) -> bool {
        self.progress.is_none() && self.lines.is_empty()
    }
}

impl Reports {
    pub(super) fn progress<T: Serialize + ?Sized>(&self, progress: &T) {
        let refuse = |why: &str| self.log(&format!("the progress was not stored: {why}"));
        match to_well_formed_json(progress) {
            Err(error) => refuse(&error.to_string()),
            Ok(json) if json.get() == "null" => refuse("it is null"),
            Ok(json) if json.get().len() > PROGRESS_BYTES_MAX => refuse("it is larger than 4,096 bytes"),
            Ok(json) => {
                lock(&self.buffer).progress = Some(json);
                self.added.notify_one();
            }
        }
    }

    pub(super) fn log(&self, line: &str) {
        let (line, mut buffer) = (truncated(line), lock(&self.buffer));
        buffer.bytes += line.len();
        buffer.lines.push_back(line);
        while buffer.lines.len() > LINES_MAX || buffer.bytes > LOG_BYTES_MAX {
            buffer.bytes -= buffer.lines.pop_front().map_or(0, |oldest| oldest.len());
            buffer.dropped += 1;
        }
        self.added.notify_one();
    }
}

fn truncated(line: &str) -> String {
    if line.len() <= LINE_BYTES_MAX {
        return line.to_owned();
    }
    let start = (0..=LINE_BYTES_MAX - TRUNCATED.len()).rev().find_map(|end| line.get(..end));
    format!("{}{TRUNCATED}", start.unwrap_or_default())
}

/// The sender of one attempt's reports. Its futures can be dropped at any await point.
pub(super) struct Reporter<'a> {
    lease: &'a Lease,
    reports: &'a Reports,
    number: u64,
    unacknowledged: Option<JobReport>,
}

impl<'a> Reporter<'a> {
    pub(super) fn new(lease: &'a Lease, reports: &'a Reports) -> Self {
        Self { lease, reports, number: 0, unacknowledged: None }
    }

    pub(super) fn has_unsent(&self) -> bool {
        self.unacknowledged.is_some() || !lock(&self.reports.buffer).is_empty()
    }

    /// Sends reports while the handler runs.
    pub(super) async fn run(&mut self) -> Infallible {
        loop {
            self.reports.added.notified().await;
            sleep(INTERVAL).await;
            // Boxed, so that the task of a job that never reports stays small.
            Box::pin(self.flush()).await;
        }
    }

    /// Sends everything that has been reported so far.
    pub(super) async fn flush(&mut self) {
        self.send().await;
        self.unacknowledged = self.next_report();
        self.send().await;
    }

    fn next_report(&mut self) -> Option<JobReport> {
        let mut buffer = Some(lock(&self.reports.buffer)).filter(|buffer| !buffer.is_empty())?;
        let Buffer { progress, lines, dropped, .. } = std::mem::take(&mut *buffer);
        self.number += 1;
        Some(JobReport {
            number: Some(self.number),
            progress,
            logs: lines.into(),
            dropped_count: u32::try_from(dropped.min(DROPPED_MAX.into())).ok().filter(|count| *count > 0),
            ..JobReport::new(self.lease.job_id(), self.lease.generation())
        })
    }

    /// Sends the unacknowledged report until the server has accepted or rejected it. The server stores it even if
    /// another client has aborted the attempt.
    async fn send(&mut self) {
        let (Some(report), run) = (&self.unacknowledged, &self.lease.run) else { return };
        loop {
            match run.worker.jobs.report_once(&run.worker.queue, report, REQUEST_TIMEOUT).await {
                Ok(true) => {}
                Ok(false) => self.lease.subscription.end_lease(),
                Err(error) if error.code() == Some(&ErrorCode::QueueNotFound) => {
                    self.lease.subscription.end_lease()
                }
                Err(error) => {
                    run.report(JobWorkerEvent::Trouble { error: &error });
                    if is_outage(&error) {
                        sleep(INTERVAL).await;
                        continue;
                    }
                    let lines = report.logs.len() as u64 + u64::from(report.dropped_count.unwrap_or(0));
                    lock(&self.reports.buffer).dropped += lines;
                }
            }
            break;
        }
        self.unacknowledged = None;
    }
}
