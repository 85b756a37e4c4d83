//! Reads the records of `send` on a separate thread, so that Ctrl-C works while the input is slow.

use std::fs::File;
use std::io::{self, BufReader, Cursor, Read};

use indicatif::ProgressBar;
use millpond_server::text;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::exit::{Failure, Outcome};
use crate::progress;
use crate::records::{Cause, Layout, Record, Records, Unreadable};

/// The number of records that are read ahead.
const RECORDS_AHEAD: usize = 1_000;
/// The size of the records that are read ahead, apart from the last.
const BYTES_AHEAD: usize = 8 << 20;
/// The maximum size of a record: the largest payload, with room for its encoding in an event.
const RECORD_MIB_MAX: u64 = 120;

pub(super) struct Input {
    pub(super) name: String,
    pub(super) progress: ProgressBar,
    pub(super) is_stdin: bool,
    records: mpsc::Receiver<Result<Record, Unreadable>>,
}

impl Input {
    /// Opens a file, or stdin for `-`.
    pub(super) fn open(path: &str, layout: Layout) -> Outcome<Self> {
        if path == "-" {
            return Ok(Self {
                is_stdin: true,
                ..Self::new("stdin", io::stdin(), progress::spinner(), layout)
            });
        }
        let fail = |error: io::Error| Failure::usage(format!("cannot read {path}"), error.to_string());
        let file = File::open(path).map_err(fail)?;
        let progress = progress::of_bytes(file.metadata().map_err(fail)?.len());
        Ok(Self::new(path, progress.wrap_read(file), progress, layout))
    }

    pub(super) fn of_argument(data: &str, layout: Layout) -> Self {
        Self::new("the payload", Cursor::new(data.to_owned()), ProgressBar::hidden(), layout)
    }

    fn new(name: &str, input: impl Read + Send + 'static, progress: ProgressBar, layout: Layout) -> Self {
        let (sender, records) = mpsc::channel(RECORDS_AHEAD);
        let runtime = Handle::current();
        // The thread is detached, because it may still be waiting for input when the process exits.
        std::thread::spawn(move || match text::reader(BufReader::new(input)) {
            Err(error) => drop(sender.blocking_send(Err(Unreadable { line: 1, cause: Cause::Io(error) }))),
            Ok(input) => {
                let mut bytes_ahead = 0;
                for record in Records::new(input, layout, RECORD_MIB_MAX) {
                    let is_last = record.is_err();
                    bytes_ahead += record.as_ref().map_or(0, |own| own.text.len());
                    if sender.blocking_send(record).is_err() || is_last {
                        return;
                    }
                    if bytes_ahead > BYTES_AHEAD {
                        // The whole capacity is available once the channel is empty.
                        drop(runtime.block_on(sender.reserve_many(RECORDS_AHEAD)));
                        bytes_ahead = 0;
                    }
                }
            }
        });
        Self { name: name.to_owned(), progress, is_stdin: false, records }
    }

    pub(super) async fn next(&mut self) -> Outcome<Option<Record>> {
        self.records.recv().await.transpose().map_err(|Unreadable { line, cause }| {
            let alternative = match cause {
                Cause::Io(error) => {
                    return Failure::usage(format!("cannot read {}", self.name), error.to_string());
                }
                Cause::Csv => ", or use --content-type text/csv to send each line as text",
                Cause::NotText => ", or use --data-file to send binary data",
                Cause::Json(_) | Cause::TooLarge { .. } => "",
            };
            Failure::usage(
                format!("cannot send line {line} of {}", self.name),
                format!("{cause}{alternative}"),
            )
        })
    }
}
