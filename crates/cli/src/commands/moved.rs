//! Output and errors of `export` and `import`. Both print the same summary, so the two can be compared.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use millpond_export::{MoveError, Moved};
use millpond_store::RowKind;
use serde::Serialize;

use super::offline::DataLocation;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Format, fields};

/// The summary of an exported or imported environment.
#[derive(Serialize)]
struct Summary {
    environment: String,
    file: String,
    lines: String,
    rows: BTreeMap<&'static str, String>,
    sha256: String,
}

pub(super) fn show(format: Format, file: &Path, moved: &Moved) -> Outcome {
    // Output for data that an earlier release could hold still fits that release's schema.
    let counts = moved.counts.iter().filter(|(kind, count)| *kind != RowKind::Record || *count > 0);
    let rows = counts.map(|(kind, count)| (kind.word(), count.to_string()));
    let summary = Summary {
        environment: moved.environment.clone(),
        file: file.display().to_string(),
        lines: moved.lines.to_string(),
        rows: rows.collect(),
        sha256: moved.sha256.clone(),
    };
    format.show(&summary, || {
        let count = |kind| moved.counts.of(kind).to_string();
        fields(&[
            ("environment", summary.environment.clone()),
            ("file", summary.file.clone()),
            ("queues", count(RowKind::Queue)),
            ("deliveries", count(RowKind::Delivery)),
            ("rows", moved.counts.total().to_string()),
            ("sha256", summary.sha256.clone()),
        ])
    })?;
    Ok(Exit::Done)
}

/// Converts an export or import error into a failure. `what` completes "cannot".
pub(super) fn failure(what: &str, location: &DataLocation, error: &MoveError) -> Failure {
    let why = match error {
        MoveError::Store(error) => return location.failure(what, error),
        MoveError::Write(error) if error.kind() == io::ErrorKind::BrokenPipe => return Failure::unread(),
        MoveError::Read(cause) | MoveError::Write(cause) => format!("{error}: {cause}"),
        other => other.to_string(),
    };
    let failure = Failure::new(Exit::Refused, format!("cannot {what}"), why);
    match error {
        MoveError::Altered { .. } | MoveError::EndsEarly(_) | MoveError::Line { .. } => failure.advise(
            "export or copy the file again; with the complete file, the import resumes where it stopped",
        ),
        MoveError::NotEmpty(_) => failure.advise(
            "choose another --environment or destination; if an earlier import of this file lost its \
                 connection, it may have completed: compare counts first",
        ),
        MoveError::OtherFile { .. } => {
            failure.advise("resume with the original file, or import into another environment")
        }
        MoveError::Unfinished(_) => {
            failure.advise("run `millpond import` with the original file to finish the import")
        }
        _ => failure.advise("retry; an import resumes where it stopped"),
    }
}
