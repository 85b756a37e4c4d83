//! Scheduled I/O errors of a disk that stays powered.

/// An operation that can fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// A write, of which half is done, or a truncation, which has no effect.
    Write,
    /// A flush of a file or directory. As on Linux, the writes that it lost stay readable, and a later flush succeeds
    /// without them unless they were repeated.
    Flush,
}

/// The files that a fault affects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Files {
    /// Every file and directory.
    All,
    /// The catalogue and the environments, without their WALs and journals.
    Databases,
}

/// A run of consecutive failures of one operation.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// The operation that fails.
    pub operation: Operation,
    /// The files on which it fails.
    pub files: Files,
    /// How many such operations succeed first.
    pub after: u64,
    /// How many then fail.
    pub times: u64,
}

impl Fault {
    /// Counts an operation, and returns whether it fails.
    pub(super) fn strikes(&mut self, operation: Operation, name: &str) -> bool {
        let is_affected = self.files == Files::All || name.ends_with(".sqlite");
        if operation != self.operation || !is_affected || self.times == 0 {
            return false;
        }
        if self.after > 0 {
            self.after -= 1;
            return false;
        }
        self.times -= 1;
        true
    }
}
