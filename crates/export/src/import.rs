//! Imports an export file into an empty environment.
//!
//! Each page is committed after its checksum is verified. The same commit saves the import's progress in an
//! idempotency record that no client can create. Until the last commit, the incarnation is
//! [`Incarnation::IMPORTING`] and servers refuse to open the environment.
//!
//! # Caveats
//!
//! - A resumed import rereads and checksums the file from the start.
//! - Counters are not checked against the rows. A file edited along with its checksums can produce an
//!   environment that returns errors.
//! - If the target's clock is behind the source's, it can issue lower lease generations than the source did
//!   after the export. Those leases belong to the source only.
//! - Importing messages sent from SQL reserves the target's sequence numbers a million at a time, out of
//!   2^47.

use std::io::{BufRead, Read as _};

use millpond_api::name::EnvironmentName;
use millpond_rules::id::{CommitSequence, Incarnation, LeaseGeneration, Sequence};
use millpond_rules::queue::DueKey;
use millpond_rules::remembered::{Remembered, SentIds};
use millpond_rules::row::{DedupKey, DedupRow, EnvironmentRow};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::SecretRow;
use millpond_rules::{ChangeSet, DeliveryChange, LowWater, RowKey, Scan};
use millpond_store::persisted::FormerRecord;
use millpond_store::{
    Opened, Resolution, RowCounts, RowKind, Store, StoreErrorKind, StoreFactory, StoredRow,
};

use crate::format::{Check, Checksum, Counts, End, Header, LINE_BYTES_MAX, Line, PAGE_ROWS_MAX, VERSION};
use crate::row::RowLine;
use crate::{MoveError, MoveProgress, Moved, former_jobs};

/// The idempotency key that stores an import's progress. A client's key cannot start with a space.
const KEY: &str = " import";

/// Imports an export into the named environment, or by default under its original name. The environment must
/// be empty, or hold an interrupted import of the same file, which is then resumed. `progress` receives the
/// number of rows read, including those that were already imported.
///
/// # Errors
/// `Store`, `NotEmpty`, `OtherFile`, or a problem with the file. Pages that were committed remain, so that an
/// import of the same file can resume.
pub fn import(
    from: &mut dyn BufRead,
    into: &dyn StoreFactory,
    environment: Option<&str>,
    progress: &mut dyn FnMut(MoveProgress),
) -> Result<Moved, MoveError> {
    let mut lines = Lines { from, checksum: Checksum::default(), before: String::new(), checked: 0 };
    let header = match lines.next()? {
        Line::MillpondExport(header) if (1..=VERSION).contains(&header.version) => header,
        Line::MillpondExport(header) => {
            return Err(lines.wrong(format!("format version {}, expected 1 to {VERSION}", header.version)));
        }
        _ => return Err(lines.wrong("expected an export header")),
    };
    let name = environment.unwrap_or(&header.environment).to_owned();
    EnvironmentName::parse("environment", &name).map_err(|error| lines.wrong(error.to_string()))?;
    // The header is not acted on until a checksum has verified it.
    let mut target = None;
    let mut counts = RowCounts::default();
    let rows_total = header.rows.counts().total();
    let mut page = Page::default();
    let end = loop {
        match lines.next()? {
            Line::Row(line) => page.take_line(line).map_err(|what| lines.wrong(what))?,
            Line::Check(check) => {
                lines.check(&check.sha256)?;
                Target::once(&mut target, into, &name, &header)?.end_page(&lines, &check, &mut page)?;
                page.counts.iter().for_each(|(kind, rows)| counts.add(kind, rows));
                page.counts = RowCounts::default();
                progress(MoveProgress { rows: counts.total(), rows_total });
            }
            Line::End(end) => break end,
            Line::MillpondExport(_) => return Err(lines.wrong("unexpected second export header")),
        }
    };
    lines.end(&end, counts, &header)?;
    Target::once(&mut target, into, &name, &header)?;
    if let Some(target) = target {
        target.finish()?;
    }
    Ok(Moved { environment: name, counts, lines: lines.checksum.lines, sha256: end.sha256, loss: None })
}

/// Rows that are buffered until their checksum is verified.
#[derive(Default)]
struct Page {
    changes: ChangeSet,
    former: Vec<FormerRecord>,
    counts: RowCounts,
    /// The kind of the last row.
    kind: Option<RowKind>,
}

impl Page {
    fn take_line(&mut self, line: RowLine) -> Result<(), String> {
        if let RowLine::Record(text) = &line
            && let Some(record) = FormerRecord::from_text(text)
        {
            // Its delivery must have been committed, as it is when each page has one kind of row.
            if !self.changes.deliveries.is_empty() {
                return Err("a job follows deliveries without a checksum in between".to_owned());
            }
            self.former.push(record);
            return Ok(self.count(RowKind::Record)?);
        }
        let row = line.row().map_err(|field| format!("{field} is not valid in this format version"))?;
        self.count(row.kind())?;
        self.take(row);
        Ok(())
    }

    fn count(&mut self, kind: RowKind) -> Result<(), &'static str> {
        if self.counts.total() == PAGE_ROWS_MAX {
            return Err("too many rows without a checksum");
        }
        if self.kind.is_some_and(|before| before > kind) {
            return Err("row kinds are out of order");
        }
        self.kind = Some(kind);
        self.counts.add(kind, 1);
        Ok(())
    }

    fn take(&mut self, row: StoredRow) {
        let changes = &mut self.changes;
        match row {
            StoredRow::Queue(row, counters) => {
                changes.queues_put.push(*row);
                changes.counters.extend(counters.map(|row| *row));
            }
            StoredRow::Segment(row) => changes.segments_put.push(*row),
            StoredRow::Run(row) => changes.runs_put.push(row),
            StoredRow::Trigger(row) => changes.triggers_put.push(*row),
            StoredRow::Secret(row) => changes.secret = Some(row),
            StoredRow::Dedup(row) => changes.dedup_put.push(*row),
            StoredRow::Chunk(row) => changes.chunks.push(row),
            StoredRow::Upload(row) => changes.uploads_put.push(row),
            StoredRow::Record(record) => changes.records_put.push(record),
            StoredRow::Delivery(row, message) => {
                changes.deliveries.push(DeliveryChange::Insert(*row));
                changes.messages.extend(message);
            }
        }
    }
}

/// A line reader with a running checksum.
struct Lines<'a> {
    from: &'a mut dyn BufRead,
    checksum: Checksum,
    /// The checksum of everything before the current line, if that line contains a checksum.
    before: String,
    /// The last line covered by a verified checksum.
    checked: u64,
}

impl Lines<'_> {
    fn next(&mut self) -> Result<Line, MoveError> {
        let mut line = Vec::new();
        let mut limited = (&mut *self.from).take(LINE_BYTES_MAX);
        limited.read_until(b'\n', &mut line).map_err(MoveError::Read)?;
        if line.is_empty() {
            return Err(MoveError::EndsEarly(self.checksum.lines));
        }
        // Windows tools convert line ends. The checksums cover the lines as they were exported.
        if line.ends_with(b"\r\n") {
            line.remove(line.len() - 2);
        }
        let whole = line.ends_with(b"\n");
        if !whole {
            let what = match usize_of(LINE_BYTES_MAX) == line.len() {
                true => "the line is too long",
                false => "the line is truncated",
            };
            return Err(MoveError::Line { line: self.checksum.lines + 1, what: what.to_owned() });
        }
        let parsed = serde_json::from_slice(&line).map_err(|_| MoveError::Line {
            line: self.checksum.lines + 1,
            what: format!("not a valid export line (edited, or from another version): {}", why_not(&line)),
        })?;
        if matches!(parsed, Line::Check(_) | Line::End(_)) {
            self.before = self.checksum.text();
        }
        self.checksum.take(&line);
        Ok(parsed)
    }

    /// Returns an error for the current line.
    fn wrong(&self, what: impl Into<String>) -> MoveError {
        MoveError::Line { line: self.checksum.lines, what: what.into() }
    }

    /// Verifies the current line's checksum against the preceding lines.
    fn check(&mut self, stated: &str) -> Result<(), MoveError> {
        if self.before != stated {
            return Err(MoveError::Altered { from: self.checked + 1, to: self.checksum.lines });
        }
        self.checked = self.checksum.lines;
        Ok(())
    }

    /// Verifies that the current line ends the file and agrees with the rest of it.
    fn end(&mut self, end: &End, counts: RowCounts, header: &Header) -> Result<(), MoveError> {
        self.check(&end.sha256)?;
        if end.lines + 1 != self.checksum.lines || end.rows != Counts::of(&counts) || end.rows != header.rows
        {
            return Err(self.wrong("the line or row count does not match the file"));
        }
        let more = self.from.fill_buf().map_err(MoveError::Read)?;
        if more.is_empty() {
            return Ok(());
        }
        Err(MoveError::Line {
            line: self.checksum.lines + 1,
            what: "unexpected data after the end of the export".to_owned(),
        })
    }
}

/// Explains why a line is invalid by parsing it as a row, which gives a more specific error.
fn why_not(line: &[u8]) -> String {
    match serde_json::from_slice::<RowLine>(line) {
        Err(error) => error.to_string(),
        Ok(_) => "unexpected kind of line".to_owned(),
    }
}

fn usize_of(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The environment being imported into.
struct Target {
    name: String,
    store: Box<dyn Store>,
    commit: CommitSequence,
    /// Its row when the import is finished.
    row: EnvironmentRow,
    /// The line and checksum after which a resumed import continues. `None` if there is nothing more to skip.
    done: Option<(u64, u128)>,
    /// Low-water marks to reset in the first commit. An environment that was used and emptied still has
    /// marks, and imported rows may sort before them.
    low_water: Vec<LowWater>,
}

impl Target {
    /// Opens the target on first use.
    fn once<'a>(
        target: &'a mut Option<Self>,
        into: &dyn StoreFactory,
        name: &str,
        header: &Header,
    ) -> Result<&'a mut Self, MoveError> {
        match target {
            Some(target) => Ok(target),
            None => Ok(target.insert(Self::open(into, name, header)?)),
        }
    }

    fn open(into: &dyn StoreFactory, name: &str, header: &Header) -> Result<Self, MoveError> {
        let (mut store, opened) = into.open(name)?;
        let moved = header.head().environment;
        let before = &opened.environment;
        let mut row = EnvironmentRow {
            incarnation: moved.incarnation.max(before.incarnation),
            stamp: moved.stamp.max(before.stamp),
            next_sequence: moved.next_sequence.max(before.next_sequence),
            next_queue: moved.next_queue.max(before.next_queue),
            dedup_count: moved.dedup_count,
            // Imported leases were granted by the source, so they are void here.
            leases_void_below: LeaseGeneration::HIGHEST,
        };
        let mut done = None;
        if before.incarnation == Incarnation::IMPORTING {
            let other = |line| MoveError::OtherFile { environment: name.to_owned(), line };
            let marker = marker(store.as_mut())?.ok_or_else(|| other(0))?;
            let Remembered::Sent(sent) = marker.answer else { return Err(other(0)) };
            done = Some((sent.first_sequence.0, marker.digest));
            row.incarnation = moved.incarnation.max(Incarnation(sent.nonce_seed));
        } else if !is_empty(store.as_mut(), &opened)? {
            store.close()?;
            return Err(MoveError::NotEmpty(name.to_owned()));
        }
        let lowered = |mark: &LowWater| LowWater { after: DueKey::default().into(), ..*mark };
        let low_water = opened.low_water.iter().map(lowered).collect();
        Ok(Self { name: name.to_owned(), store, commit: opened.commit, row, done, low_water })
    }

    /// Commits a verified page, unless an earlier import already did.
    fn end_page(&mut self, lines: &Lines<'_>, check: &Check, page: &mut Page) -> Result<(), MoveError> {
        if page.counts.total() != check.rows {
            return Err(lines.wrong("the row counts do not match the file"));
        }
        let (mut changes, former) = (std::mem::take(&mut page.changes), std::mem::take(&mut page.former));
        let line = lines.checksum.lines;
        match self.done {
            Some((done, _)) if line < done => Ok(()),
            Some((done, digest)) if line == done && digest == lines.checksum.digest() => {
                self.done = None;
                Ok(())
            }
            Some((line, _)) => Err(MoveError::OtherFile { environment: self.name.clone(), line }),
            None => {
                former_jobs::fold(former, self.store.as_mut(), &mut changes)?;
                self.commit(changes, lines)
            }
        }
    }

    fn commit(&mut self, mut changes: ChangeSet, lines: &Lines<'_>) -> Result<(), MoveError> {
        changes.environment = EnvironmentRow { incarnation: Incarnation::IMPORTING, ..self.row.clone() };
        changes.low_water = std::mem::take(&mut self.low_water);
        changes.dedup_put.push(DedupRow {
            key: key(),
            digest: lines.checksum.digest(),
            answer: Remembered::Sent(SentIds {
                sent_at: Timestamp::ZERO,
                first_sequence: Sequence(lines.checksum.lines),
                count: 0,
                nonce_seed: self.row.incarnation.0,
            }),
            expires_at: Timestamp::NEVER,
        });
        self.write(changes)
    }

    /// Makes the final commit, after which the environment can be served.
    fn finish(mut self) -> Result<(), MoveError> {
        if let Some((line, _)) = self.done {
            return Err(MoveError::OtherFile { environment: self.name, line });
        }
        let environment = self.row.clone();
        let ending = ChangeSet { environment, dedup_removed: vec![key()], ..ChangeSet::default() };
        match self.write(ending) {
            // Resolve an unknown outcome here. A retry could not, because it would reject a finished import
            // as not empty.
            Err(MoveError::Store(error)) if error.kind == StoreErrorKind::Unknown => {
                if self.store.resolve(self.commit.next())? == Resolution::Lost {
                    return Err(error.into());
                }
            }
            result => result?,
        }
        Ok(self.store.close()?)
    }

    fn write(&mut self, changes: ChangeSet) -> Result<(), MoveError> {
        let commit = self.commit.next();
        // If a page's outcome is unknown, the resumed import finds it from the stored progress.
        self.store.commit(&ChangeSet { commit, ..changes })?;
        self.commit = commit;
        Ok(())
    }
}

fn key() -> DedupKey {
    DedupKey { queue: None, key: KEY.into() }
}

fn marker(store: &mut dyn Store) -> Result<Option<DedupRow>, MoveError> {
    let rows = store.reader()?.read(&[RowKey::Dedup(key())])?;
    Ok(rows.dedup.into_iter().next().and_then(|(_, row)| row))
}

/// Returns whether the environment has no rows other than its own.
fn is_empty(store: &mut dyn Store, opened: &Opened) -> Result<bool, MoveError> {
    let Opened { queues, segments, runs, triggers, secret, .. } = opened;
    let is_bare = queues.is_empty() && segments.is_empty() && runs.is_empty() && triggers.is_empty();
    if !is_bare || *secret != SecretRow::default() {
        return Ok(false);
    }
    let mut reader = store.reader()?;
    let scans = [
        Scan::Expiry { after: None, limit: 1 },
        Scan::DedupExpiry { from: Timestamp::ZERO, limit: 1 },
        Scan::Uploads { after: None, limit: 1 },
    ];
    for scan in scans {
        let page = reader.scan(&scan)?;
        if !page.deliveries.is_empty() || !page.dedup.is_empty() || !page.uploads.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}
