//! The progress, log and warnings of a job, which are one bounded entry. Its JSON is part of the storage format.

use std::collections::VecDeque;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::apply::RuleResult;
use crate::evidence::truncated;
use crate::id::LeaseGeneration;
use crate::job::limits::{
    LOG_BYTES_MAX, LOG_LINE_BYTES_MAX, LOG_LINES_MAX, PROGRESS_BYTES_MAX, STREAM_BYTES_MAX,
    STREAM_CHUNKS_MAX, STREAM_TOTAL_BYTES_MAX, WARNING_BYTES_MAX, WARNINGS_MAX,
};
use crate::job::request::check::check_bytes;
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{JobId, JobOutcome, JobQueueRow, JobState, JobValue, NewChunk, Span};
use crate::outcome::Rejection;
use crate::planted;
use crate::queue::create::check_range;
use crate::time::Timestamp;

/// Arguments of [`crate::job::JobCommand::Report`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewReport {
    /// The job.
    pub id: JobId,
    /// Its lease.
    pub generation: LeaseGeneration,
    /// Increases with each report under one lease, so that a repeated one is ignored.
    pub number: Option<u64>,
    /// The new progress, as JSON; at most 4 KiB.
    pub progress: Option<Box<str>>,
    /// The lines to append; at most 1,000.
    pub lines: Vec<Box<str>>,
    /// The number of lines that the worker has dropped since its last report.
    pub dropped: u64,
    /// The chunks to append to the job's stream; at most 1,000. They need `number`.
    pub chunks: Vec<NewChunk>,
    /// Warnings about the handler's use of steps; at most 5, of at most 500 bytes each.
    pub warnings: Vec<Box<str>>,
    /// The steps that are running, each with its name, its occurrence and the time since it started. Default: they stay.
    pub running: Option<Vec<(Box<str>, u32, Span)>>,
}

impl NewReport {
    fn has_only_chunks(&self) -> bool {
        !self.chunks.is_empty()
            && self.progress.is_none()
            && self.lines.is_empty()
            && self.dropped == 0
            && self.warnings.is_empty()
            && self.running.is_none()
    }

    fn of_full_stream(job: &Job) -> Self {
        let limit = if job.row.stream.as_ref().is_some_and(|stream| stream.is_exhausted()) {
            format!("{} MiB over all runs", STREAM_TOTAL_BYTES_MAX >> 20)
        } else {
            format!("{STREAM_CHUNKS_MAX} chunks or {} MiB", STREAM_BYTES_MAX >> 20)
        };
        let line = format!("the job's stream has reached its limit of {limit}, so later chunks are dropped");
        Self { lines: vec![line.into()], ..Self::default() }
    }
}

/// What the attempts of a job have reported.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct JobReport {
    /// The latest progress, as JSON.
    pub progress: Option<Box<str>>,
    /// The newest lines, oldest first.
    pub lines: VecDeque<LogLine>,
    /// The number of lines that were not kept.
    pub dropped: u64,
    /// The first 5 distinct warnings.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Box<str>>,
    /// The lease and number of the last report that had one.
    last: (LeaseGeneration, u64),
    /// The steps that were last reported as running, and the lease of that report.
    #[serde(skip_serializing_if = "Option::is_none")]
    running: Option<(LeaseGeneration, Vec<RunningStep>)>,
}

/// A step that has started, and is not stored yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunningStep {
    /// Its name.
    pub name: Box<str>,
    /// Which use of that name it is, from 1.
    pub occurrence: u32,
    /// When it started.
    pub started_at: Timestamp,
}

/// A line of a job's log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogLine {
    /// When it was stored.
    pub at: Timestamp,
    /// The attempt that wrote it, from 1.
    pub attempt: u32,
    /// Its text.
    pub text: Box<str>,
}

impl JobReport {
    /// Returns its approximate size in memory.
    pub(in crate::job) fn size_bytes(&self) -> usize {
        let lines: usize = self.lines.iter().map(|line| size_of::<LogLine>() + line.text.len()).sum();
        let warnings: usize = self.warnings.iter().map(|warning| warning.len()).sum();
        let running = self.running.iter().flat_map(|(_, steps)| steps);
        let running: usize = running.map(|step| size_of::<RunningStep>() + step.name.len()).sum();
        size_of::<Self>() + self.progress.as_deref().map_or(0, str::len) + lines + warnings + running
    }

    pub(in crate::job) fn running_under(&self, lease: LeaseGeneration) -> &[RunningStep] {
        self.running.as_ref().filter(|(own, _)| *own == lease).map_or(&[], |(_, steps)| steps)
    }

    fn add(&mut self, new: &NewReport, attempt: u32, at: Timestamp) {
        self.last = new.number.map_or(self.last, |number| (new.generation, number));
        self.progress = new.progress.clone().or(self.progress.take());
        self.lines.extend(new.lines.iter().map(|text| LogLine { at, attempt, text: shortened(text) }));
        self.dropped = self.dropped.saturating_add(new.dropped);
        if let Some(running) = &new.running {
            let step = |(name, occurrence, elapsed): &(Box<str>, u32, Span)| RunningStep {
                name: name.clone(),
                occurrence: *occurrence,
                started_at: Timestamp::from_millis(at.as_millis().saturating_sub_unsigned(elapsed.0).max(0)),
            };
            self.running =
                (!running.is_empty()).then(|| (new.generation, running.iter().map(step).collect()));
        }
        for warning in &new.warnings {
            if self.warnings.len() < WARNINGS_MAX && !self.warnings.contains(warning) {
                self.warnings.push(warning.clone());
            }
        }
        let mut bytes: usize = self.lines.iter().map(|line| line.text.len()).sum();
        while (bytes > LOG_BYTES_MAX || self.lines.len() > LOG_LINES_MAX)
            && let Some(oldest) = self.lines.pop_front()
        {
            bytes -= oldest.text.len();
            self.dropped = self.dropped.saturating_add(1);
        }
    }
}

fn shortened(line: &str) -> Box<str> {
    if line.len() <= LOG_LINE_BYTES_MAX {
        return line.into();
    }
    let note = format!("… (truncated from {} bytes)", line.len());
    [truncated(line, LOG_LINE_BYTES_MAX - note.len()), &note].concat().into()
}

impl Transaction<'_> {
    pub(in crate::job) fn report(&mut self, name: &str, new: &NewReport) -> RuleResult<JobOutcome> {
        let job = self.store_report(self.core.job_queue(name)?, new)?;
        if self.core.space_exhausted
            && self.writes.entries.values().any(|value| matches!(value, Some(JobValue::Page(_))))
        {
            return Err(Rejection::StorageFull.into());
        }
        // An empty result tells the worker that its lease has ended.
        let ids = job.iter().filter(|job| job.state() == JobState::Active).map(|job| job.row.id).collect();
        let is_full = job.is_some_and(|job| job.has_full_stream());
        Ok(if is_full { JobOutcome::StreamFull(ids) } else { JobOutcome::Affected(ids, None) })
    }

    /// Stores the report of a settlement. On a full disk it stores only gaps in the place of its chunks.
    pub(in crate::job) fn store_last_report(
        &mut self,
        queue: &Arc<JobQueueRow>,
        new: &NewReport,
    ) -> RuleResult<()> {
        if !self.core.space_exhausted {
            return self.store_report(queue, new).map(drop);
        }
        if new.chunks.is_empty() {
            return Ok(());
        }
        let mut chunks = Vec::new();
        for gap in
            new.chunks.iter().map(|chunk| NewChunk { data: None, origin: chunk.origin.clone(), ..*chunk })
        {
            if !chunks.contains(&gap) {
                chunks.push(gap);
            }
        }
        let gap = NewReport {
            progress: None,
            lines: Vec::new(),
            dropped: 0,
            chunks,
            warnings: Vec::new(),
            running: None,
            ..*new
        };
        self.store_report(queue, &gap).map(drop)
    }

    /// Returns the job as it is saved, or `None` if it takes no report under that lease.
    fn store_report(&mut self, queue: &Arc<JobQueueRow>, new: &NewReport) -> RuleResult<Option<Job>> {
        check_bytes("progress", new.progress.as_deref(), PROGRESS_BYTES_MAX)?;
        check_range("logs", new.lines.len(), 0, LOG_LINES_MAX)?;
        check_range("warnings", new.warnings.len(), 0, WARNINGS_MAX)?;
        new.warnings
            .iter()
            .try_for_each(|warning| check_bytes("warnings", Some(warning), WARNING_BYTES_MAX))?;
        new.check_chunks()?;
        let Some(job) = self.load_id(queue, new.id)?.filter(|job| self.takes_report(job, new.generation))
        else {
            return Ok(None);
        };
        let mut report = self.report_of(&job)?.unwrap_or_default();
        let stream = job.row.stream.as_ref().filter(|_| !planted!(ChunksAppendedTwice));
        let last = stream.map_or(report.last, |stream| stream.last_report.max(report.last));
        if new.number.is_some_and(|number| (new.generation, number) <= last) {
            return Ok(Some(job));
        }
        let mut next = job.clone();
        self.append_chunks(&mut next, new)?;
        if !new.has_only_chunks() {
            self.extend_report(&mut next, &mut report, new);
        }
        if next.has_full_stream() && !job.has_full_stream() && !self.core.space_exhausted {
            let notice = NewReport::of_full_stream(&next);
            self.extend_report(&mut next, &mut report, &notice);
        }
        self.replace(&job, &next).map(|()| Some(next))
    }

    /// Writes a job's progress and log. The caller saves the job.
    fn extend_report(&mut self, job: &mut Job, report: &mut Arc<JobReport>, new: &NewReport) {
        // A release has taken its attempt off the count.
        let attempt = job.delivery.delivery_count.max(report.lines.back().map_or(1, |line| line.attempt));
        let known_warnings = report.warnings.len();
        Arc::make_mut(report).add(new, attempt, self.now);
        for _ in known_warnings..report.warnings.len() {
            self.tally(job.queue.queue, Tally::Warned);
        }
        job.edit().report_bytes = report.size_bytes() as u32;
        if new.progress.is_some() || job.row.progress_digest.is_none() {
            job.edit().progress_digest = Some(report.progress_digest());
        }
        self.put(job.entry("report"), Some(JobValue::Report(Arc::clone(report))));
    }

    /// Returns whether a lease is the job's latest, and has not ended unless by an abort. A worker hears of that too late
    /// to have sent everything.
    fn takes_report(&self, job: &Job, generation: LeaseGeneration) -> bool {
        let was_aborted = job.row.aborted_lease == Some(generation) && job.row.redriven_as().is_none();
        generation == job.delivery.lease_generation
            && generation >= self.core.environment.leases_void_below
            && (job.state() == JobState::Active || was_aborted)
    }

    pub(crate) fn report_of(&mut self, job: &Job) -> RuleResult<Option<Arc<JobReport>>> {
        let bytes = job.row.report_bytes.into();
        let stored = if bytes > 0 { self.get_large(&job.entry("report"), bytes)? } else { None };
        Ok(if let Some(JobValue::Report(report)) = stored { Some(report) } else { None })
    }
}
