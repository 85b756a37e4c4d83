//! Maps SQLite errors to store errors. No other module inspects the driver's error codes.

use millpond_store::{StoreError, StoreErrorKind};
use rusqlite::{Error, ErrorCode, ffi};
use rustix::io::Errno;

/// Maps an error from a read or from before COMMIT, when nothing has been written.
pub(crate) fn before_commit(context: &'static str) -> impl FnOnce(Error) -> StoreError {
    move |error| {
        let kind = match &error {
            // SQLite reports this when it cannot allocate the log's index.
            Error::SqliteFailure(failure, _) if failure.extended_code.get() == ffi::SQLITE_IOERR_SHMSIZE => {
                StoreErrorKind::Full
            }
            Error::SqliteFailure(failure, _) => kind_of(failure.code),
            _ => StoreErrorKind::Corrupt,
        };
        let advice = match error.sqlite_error_code() {
            Some(ErrorCode::ReadOnly) => {
                ": its file is read-only; check the owner and mode of the data directory's files"
            }
            // SQLite does not pass on the system's error.
            Some(ErrorCode::CannotOpen) => " (check the limit on open files, and the files' permissions)",
            _ => "",
        };
        StoreError::new(kind, format!("{context}{advice}")).with_source(error)
    }
}

/// Maps an error from COMMIT. After an I/O error, it is unknown whether the commit reached the WAL.
pub(crate) fn at_commit(context: &'static str) -> impl FnOnce(Error) -> StoreError {
    move |error| match &error {
        Error::SqliteFailure(failure, _) if failure.code == ErrorCode::SystemIoFailure => {
            StoreError::new(StoreErrorKind::Unknown, context).with_source(error)
        }
        _ => before_commit(context)(error),
    }
}

/// Maps a file system error from outside SQLite.
pub(crate) fn of_file(context: impl Into<String>) -> impl FnOnce(std::io::Error) -> StoreError {
    let context = context.into();
    move |error| {
        let kind = match error.kind() {
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => StoreErrorKind::Full,
            _ => StoreErrorKind::Unavailable,
        };
        StoreError::new(kind, context).with_source(error)
    }
}

/// Returns whether the process or the system has reached its limit on open files.
pub(crate) fn lacks_descriptors(error: &std::io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// Like [`before_commit`], naming the file that could not be opened.
pub(crate) fn opening(path: &std::path::Path) -> impl FnOnce(Error) -> StoreError {
    move |error| StoreError {
        context: format!("opening {}", path.display()),
        ..before_commit("opening")(error)
    }
}

/// Returns whether a read failed on a malformed page.
pub(crate) fn is_damage(error: &Error) -> bool {
    error.sqlite_error_code() == Some(ErrorCode::DatabaseCorrupt)
}

/// Returns whether a write was refused for lack of space.
pub(crate) fn is_full(error: &Error) -> bool {
    error.sqlite_error_code() == Some(ErrorCode::DiskFull)
}

/// Converts a result code of SQLite's C interface.
pub(crate) fn of_code(code: i32) -> Error {
    Error::SqliteFailure(ffi::Error::new(code), None)
}

/// Logs the failed removal of something that is no longer used.
pub(crate) fn log_removal(path: &std::path::Path, result: std::io::Result<()>) {
    if let Err(error) = result
        && error.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(%error, path = %path.display(), "cannot remove unused data; delete it by hand");
    }
}

fn kind_of(code: ErrorCode) -> StoreErrorKind {
    match code {
        ErrorCode::DiskFull => StoreErrorKind::Full,
        ErrorCode::ConstraintViolation
        | ErrorCode::DatabaseCorrupt
        | ErrorCode::NotADatabase
        | ErrorCode::SchemaChanged
        | ErrorCode::TooBig
        | ErrorCode::TypeMismatch
        | ErrorCode::Unknown => StoreErrorKind::Corrupt,
        _ => StoreErrorKind::Unavailable,
    }
}
