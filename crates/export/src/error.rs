//! Export and import errors.

use millpond_store::StoreError;

/// The reason that an export or import failed.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// A checksum does not match the preceding lines.
    #[error("checksum mismatch in lines {from} to {to}")]
    Altered {
        /// The first line that may have been altered.
        from: u64,
        /// The line of the checksum.
        to: u64,
    },
    /// The file is truncated after this line.
    #[error("the export is truncated after line {0}")]
    EndsEarly(u64),
    /// A line is invalid.
    #[error("line {line}: {what}")]
    Line {
        /// The line number, starting at 1.
        line: u64,
        /// The problem.
        what: String,
    },
    /// The target environment is not empty.
    #[error("environment {0} is not empty")]
    NotEmpty(String),
    /// The target has an interrupted import of a different file.
    #[error("line {line}: {environment} has an interrupted import of a different file")]
    OtherFile {
        /// The target.
        environment: String,
        /// The last line that the interrupted import committed.
        line: u64,
    },
    /// The number of rows read differs from the environment's counts.
    #[error("environment {environment} is damaged: it has {rows} rows, expected {counted}")]
    Miscounted {
        /// The environment's name.
        environment: String,
        /// The number of rows read.
        rows: u64,
        /// The number of rows expected.
        counted: u64,
    },
    /// Reading the file failed.
    #[error("reading the file")]
    Read(#[source] std::io::Error),
    /// A store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The source has an interrupted import.
    #[error("an import into {0} was interrupted: finish it first")]
    Unfinished(String),
    /// Writing the file failed.
    #[error("writing the file")]
    Write(#[source] std::io::Error),
}
