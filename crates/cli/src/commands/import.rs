//! `millpond import`: loads an export into an empty environment.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use clap::Args;
use millpond_export::import;

use super::moved::{failure, show};
use super::offline::{DataLocation, environment_name, of_writer};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::progress;
use crate::serve_arguments::DatabaseArguments;

const WHAT: &str = "import an environment";

/// The size of the read buffer.
const BUFFER_BYTES: usize = 1 << 20;

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// Destination data directory, created if missing; its server must be stopped
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    #[command(flatten)]
    database: DatabaseArguments,

    /// File written by `millpond export`, or - for stdin
    #[arg(long, value_name = "FILE")]
    from: PathBuf,

    /// Destination environment, as orgs/ORG/projects/PROJECT/envs/ENV [default: the exported name]
    #[arg(long, value_name = "NAME", value_parser = environment_name)]
    environment: Option<String>,

    #[command(flatten)]
    format: Format,
}

impl Import {
    pub(crate) fn run(&self) -> Outcome {
        let location = DataLocation::of(WHAT, self.data_dir.as_deref(), &self.database)?;
        let unreadable = |error: io::Error| {
            let why = format!("{}: {error}", self.from.display());
            Failure::new(Exit::Refused, format!("cannot {WHAT}"), why).advise("check the path")
        };
        let from: Box<dyn BufRead> = if self.from == Path::new("-") {
            Box::new(BufReader::with_capacity(BUFFER_BYTES, io::stdin().lock()))
        } else {
            Box::new(BufReader::with_capacity(BUFFER_BYTES, File::open(&self.from).map_err(unreadable)?))
        };
        let mut from = millpond_server::text::reader(from).map_err(unreadable)?;
        let into = location.make().map_err(|error| of_writer(location.failure(WHAT, &error), &error))?;
        let bar = progress::of_rows();
        let moved = import(&mut from, into.as_ref(), self.environment.as_deref(), &mut |progress| {
            bar.set_length(progress.rows_total);
            bar.set_position(progress.rows);
        });
        bar.finish_and_clear();
        show(self.format, &self.from, &moved.map_err(|error| failure(WHAT, &location, &error))?)
    }
}
