//! A job's stream: an append-only list of the chunks that it emits, with their gaps and discards.
//!
//! The items are stored in small pages, of which an append rewrites only the last. The job's row holds the end of the
//! stream, so neither a job without one nor a viewer at its end costs a read.

mod carry;
mod row;
mod sources;

use std::sync::Arc;

pub use row::{ChunkOrigin, ChunkSource, GapReason, Stream, StreamItem, StreamPage};
pub(super) use row::{Offset, digest};

use super::transaction::{Job, Transaction};
use crate::apply::RuleResult;
use crate::id::Sequence;
use crate::job::limits::{CHUNK_BYTES_MAX, CHUNKS_PER_REPORT_MAX, STREAM_PAGE_BYTES, STREAM_SOURCES_MAX};
use crate::job::request::check::check_bytes;
use crate::job::{JobKey, JobState, JobValue, NewReport};
use crate::outcome::Rejection;
use crate::planted;
use crate::queue::create::check_range;
use crate::stamp::mix;

/// A chunk of a report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewChunk {
    /// Its value as JSON, of at most 64 KiB. `None` stands for chunks that the worker has dropped.
    pub data: Option<Box<str>>,
    /// The part of the handler that emitted it.
    pub origin: ChunkOrigin,
    /// Whether it adds nothing, and instead discards the chunks of its try of a step.
    pub discards: bool,
}

/// The prefix of a stream's entries.
struct Place(JobKey);

impl Place {
    fn own(job: &Job) -> Self {
        Self(job.entry("stream"))
    }

    /// Where a dead letter keeps the stream of the failed job.
    fn source(job: &Job) -> Self {
        Self(job.entry("source_stream"))
    }

    fn page(&self, number: u32) -> JobKey {
        self.0.with("/page/").at(Sequence(number.into()))
    }

    fn sources(&self) -> JobKey {
        self.0.with("/sources")
    }
}

impl NewReport {
    pub(super) fn check_chunks(&self) -> Result<(), Rejection> {
        check_range("chunks", self.chunks.len(), 0, CHUNKS_PER_REPORT_MAX)?;
        if self.number.is_none() && !self.chunks.is_empty() {
            return Err(Rejection::out_of_range("number", "missing", "a number, because chunks is set"));
        }
        let is_misplaced = |chunk: &NewChunk| chunk.data.is_some() || chunk.origin.step_name().is_none();
        if self.chunks.iter().any(|chunk| chunk.discards && is_misplaced(chunk)) {
            return Err(Rejection::out_of_range(
                "discard",
                true,
                "false, unless step is set and data is not",
            ));
        }
        self.chunks.iter().try_for_each(|chunk| check_bytes("data", chunk.data.as_deref(), CHUNK_BYTES_MAX))
    }
}

impl Job {
    /// Returns a digest that tells it from other jobs with its ID.
    pub(super) fn identity_digest(&self) -> u64 {
        mix(mix(self.delivery.entered.0) ^ self.delivery.sent_at.as_millis().cast_unsigned())
    }

    pub(super) fn has_full_stream(&self) -> bool {
        self.row.stream.as_ref().is_some_and(|stream| stream.is_full)
    }
}

/// A stream that is being extended.
struct Appender {
    stream: Stream,
    /// The sources that have not been discarded.
    sources: Arc<Vec<ChunkSource>>,
    has_changed_sources: bool,
    items: Vec<StreamItem>,
}

impl Appender {
    /// Returns `false` if there is no room for the chunk.
    fn add(&mut self, chunk: &NewChunk) -> bool {
        if self.has_kept(&chunk.origin) {
            return true;
        }
        let step = chunk.origin.step_name();
        let bytes = chunk.data.as_deref().into_iter().chain(step).map(|text| text.len() as u64).sum();
        if !self.stream.has_room_for(bytes) || self.sources.len() > STREAM_SOURCES_MAX {
            return false;
        }
        let source = self.source_of(&chunk.origin);
        self.stream.chunks += u32::from(chunk.data.is_some());
        self.stream.run_items += 1;
        self.stream.run_bytes += bytes;
        self.push(match chunk.data.clone() {
            Some(data) => StreamItem::Chunk { run: self.stream.run, source, step: step.map(Box::from), data },
            None => StreamItem::Gap { source, reason: GapReason::Dropped },
        });
        true
    }

    fn overflow(&mut self, last_order: u32) {
        let source = self.source_of(&ChunkOrigin::Overflow(last_order));
        self.stream.is_full = true;
        self.push(StreamItem::Gap { source, reason: GapReason::Limit });
    }

    fn push(&mut self, item: StreamItem) {
        self.stream.bytes += item.size_bytes();
        self.items.push(item);
    }
}

impl Transaction<'_> {
    /// Appends the chunks of a report that is not a repeat. The caller saves the job.
    pub(super) fn append_chunks(&mut self, job: &mut Job, new: &NewReport) -> RuleResult<()> {
        // Viewers of a finished job have had its last event.
        let has_ended = job.state() > JobState::Active && !planted!(ChunkAfterResult);
        let is_wanted =
            |chunk: &NewChunk| if chunk.discards { job.row.stream.is_some() } else { !job.has_full_stream() };
        if has_ended || !new.chunks.iter().any(is_wanted) {
            return Ok(());
        }
        let mut appender = self.open_stream(job)?;
        if job.row.stream.is_none() {
            appender.stream.superseded_orders = sources::superseded_orders(&self.steps_of(job)?);
        }
        appender.stream.last_report = (new.generation, new.number.unwrap_or_default());
        for chunk in &new.chunks {
            if chunk.discards {
                appender.discard_try(&chunk.origin);
            } else if !appender.stream.is_full && !appender.add(chunk) {
                let last_order = self.steps_of(job)?.iter().filter_map(|step| step.row.order).max();
                appender.overflow(last_order.unwrap_or(0));
            }
        }
        self.write_stream(job, appender)
    }

    fn open_stream(&mut self, job: &Job) -> RuleResult<Appender> {
        let stream = job.row.stream.as_deref().cloned().unwrap_or_else(|| Stream {
            run: job.delivery.delivery_count.max(1),
            end: Offset { digest: job.identity_digest(), ..Offset::default() },
            ..Stream::default()
        });
        let stored = self.get_large(&Place::own(job).sources(), stream.source_bytes)?;
        let mut appender =
            Appender { stream, sources: Arc::default(), has_changed_sources: false, items: Vec::new() };
        if let Some(JobValue::Sources(sources)) = stored {
            appender.sources = sources;
        } else if appender.stream.source_bytes > 0 {
            // Without the list, earlier chunks cannot be discarded when their code runs again.
            appender.has_changed_sources = true;
            appender.push(StreamItem::DAMAGE);
        }
        Ok(appender)
    }

    fn write_stream(&mut self, job: &mut Job, appender: Appender) -> RuleResult<()> {
        let Appender { mut stream, sources, has_changed_sources, items } = appender;
        if has_changed_sources {
            let value = (!sources.is_empty()).then_some(JobValue::Sources(sources));
            stream.source_bytes = value.as_ref().map_or(0, JobValue::held_bytes) as u64;
            self.put(Place::own(job).sources(), value);
        }
        if !items.is_empty() {
            self.write_items(job, &mut stream, items)?;
        }
        job.edit().stream = Some(Box::new(stream));
        Ok(())
    }

    fn write_items(&mut self, job: &Job, stream: &mut Stream, items: Vec<StreamItem>) -> RuleResult<()> {
        let place = Place::own(job);
        let last = if stream.end.item > 0 { self.stream_page(job, stream.end.page)? } else { None };
        if last.is_none() && stream.end.item > 0 {
            // The last page is damaged. It stays, so that viewers get a gap in its place.
            stream.end = stream.end.on_next_page();
        }
        let mut page = last.map_or_else(|| StreamPage::after(stream.end), Arc::unwrap_or_clone);
        for item in items {
            stream.end = stream.end.after(&item);
            page.items.push(item);
            if page.size_bytes() >= STREAM_PAGE_BYTES {
                page.is_closed = true;
                self.put(place.page(stream.end.page), Some(JobValue::Page(Arc::new(page))));
                stream.end = stream.end.on_next_page();
                page = StreamPage::after(stream.end);
            }
        }
        if !page.items.is_empty() {
            self.put(place.page(stream.end.page), Some(JobValue::Page(Arc::new(page))));
        }
        Ok(())
    }

    /// Returns `None` beyond the end of the stream, and for a damaged page.
    pub(super) fn stream_page(&mut self, job: &Job, number: u32) -> RuleResult<Option<Arc<StreamPage>>> {
        let stream = job.row.stream.as_deref().filter(|stream| number < stream.pages());
        let stored = self.get_large(&Place::own(job).page(number), stream.map_or(0, Stream::page_bytes))?;
        Ok(if let Some(JobValue::Page(page)) = stored { Some(page) } else { None })
    }
}
