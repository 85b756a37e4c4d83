//! The event log of a run, recorded only on request.

use millpond_rules::queue::DeliveryRow;
use millpond_rules::{ChangeSet, DeliveryChange};

/// An event log, one line per event.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Trace {
    lines: Option<Vec<String>>,
}

impl Trace {
    /// Creates a trace that records its lines.
    #[must_use]
    pub fn recording() -> Self {
        Self { lines: Some(Vec::new()) }
    }

    /// Adds a line. `line` is called only if the trace is recording.
    pub fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(line());
        }
    }

    /// Adds a commit and the deliveries that it changes.
    pub fn note_commit(&mut self, changes: &ChangeSet) {
        self.note(|| format!("commit {} of {} rows", changes.commit, changes.row_count()));
        for change in &changes.deliveries {
            self.note(|| match change {
                DeliveryChange::Insert(row) => format!("  insert {}", show(row)),
                DeliveryChange::Update(row) => format!("  update {}", show(row)),
                DeliveryChange::Remove(sequence) => format!("  remove {sequence}"),
            });
        }
    }

    /// Returns all lines.
    #[must_use]
    pub fn lines(&self) -> &[String] {
        self.lines.as_deref().unwrap_or_default()
    }
}

/// Formats a delivery as one line.
#[must_use]
pub fn show(row: &DeliveryRow) -> String {
    format!(
        "{} {} queue={} {:?} generation={} deliveries={} failures={} lost={} due={} expires={}",
        row.sequence,
        row.message_id(),
        row.queue,
        row.state,
        row.lease_generation,
        row.delivery_count,
        row.failure_count,
        row.lost_lease_count,
        row.due_at.as_millis(),
        row.expires_at.as_millis()
    )
}
