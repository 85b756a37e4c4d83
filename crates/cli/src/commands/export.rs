//! `millpond export`: writes an environment as JSON Lines that either storage backend can import.

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use millpond_export::{Moved, Origin, export};
use millpond_rules::time::Timestamp;
use millpond_store::Snapshots;

use super::moved::{failure, show};
use super::offline::{DataLocation, environment_name};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Format, count_of, notice};
use crate::progress;
use crate::serve_arguments::DatabaseArguments;

const WHAT: &str = "export an environment";

/// The size of the write buffer.
const BUFFER_BYTES: usize = 1 << 20;

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Backup directory, or the data directory of a stopped server
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    #[command(flatten)]
    database: DatabaseArguments,

    /// Environment to export, as orgs/ORG/projects/PROJECT/envs/ENV; required if there are several
    #[arg(long, env = "MILLPOND_ENVIRONMENT", value_name = "NAME", value_parser = environment_name)]
    environment: Option<String>,

    /// File to create, or - for stdout
    #[arg(long, value_name = "FILE")]
    to: PathBuf,

    #[command(flatten)]
    format: Format,
}

impl Export {
    pub(crate) fn run(&self) -> Outcome {
        let to_stdout = self.to == Path::new("-");
        if to_stdout && self.format.json {
            let why = "the export and --json cannot both use stdout";
            return Err(
                Failure::usage(format!("cannot {WHAT}"), why).advise("omit --json, or export to a file")
            );
        }
        if !to_stdout && self.to.exists() {
            let why = format!("{} already exists", self.to.display());
            return Err(
                Failure::new(Exit::Refused, format!("cannot {WHAT}"), why).advise("choose another file")
            );
        }
        let location = DataLocation::of(WHAT, self.data_dir.as_deref(), &self.database)?;
        let snapshots = location.snapshots().map_err(|error| location.failure(WHAT, &error))?;
        let name = self.name(&location, snapshots.as_ref())?;
        if to_stdout {
            let mut stdout = BufWriter::with_capacity(BUFFER_BYTES, io::stdout().lock());
            let moved = self.write(&location, snapshots.as_ref(), &name, &mut stdout)?;
            notice(&format!("exported {} of {name}", count_of(moved.counts.total(), "row")));
            return Ok(Exit::Done);
        }
        let moved = self.to_file(&location, snapshots.as_ref(), &name)?;
        show(self.format, &self.to, &moved)
    }

    fn name(&self, location: &DataLocation, snapshots: &dyn Snapshots) -> Outcome<String> {
        let known = snapshots.environments().map_err(|error| location.failure(WHAT, &error))?;
        let refused = |why: String, known: Vec<String>| {
            let failure = Failure::new(Exit::Refused, format!("cannot {WHAT}"), why);
            Err(failure.detail(known).advise("choose one of the environments above with --environment"))
        };
        match (&self.environment, known.as_slice()) {
            (Some(name), _) if known.contains(name) => Ok(name.clone()),
            (Some(name), _) => refused(format!("{location} does not contain {name}"), known),
            (None, [only]) => Ok(only.clone()),
            (None, _) => {
                let count = count_of(known.len() as u64, "environment");
                refused(format!("{location} contains {count}"), known)
            }
        }
    }

    /// Exports to a `.part` file, and renames it once it is complete.
    fn to_file(&self, location: &DataLocation, snapshots: &dyn Snapshots, name: &str) -> Outcome<Moved> {
        let mut unfinished = self.to.as_os_str().to_owned();
        unfinished.push(".part");
        let unfinished = PathBuf::from(unfinished);
        let failed = |error: io::Error| {
            let why = format!("{}: {error}", unfinished.display());
            Failure::new(Exit::Refused, format!("cannot {WHAT}"), why)
                .advise("check the path and the free disk space")
        };
        // Private, because the file holds all messages and the signing secret.
        let file = File::options().write(true).create_new(true).mode(0o600).open(&unfinished);
        let file = file.map_err(|error| match error.kind() {
            // Another export is writing it, or one was killed.
            io::ErrorKind::AlreadyExists => {
                let why = format!("{} already exists", unfinished.display());
                Failure::new(Exit::Refused, format!("cannot {WHAT}"), why)
                    .advise("wait for the running export to finish, or remove the file if none is running")
            }
            _ => failed(error),
        })?;
        let mut file = BufWriter::with_capacity(BUFFER_BYTES, file);
        let moved = self.write(location, snapshots, name, &mut file);
        let finish = |moved: Moved| {
            file.into_inner()?.sync_all()?;
            fs::rename(&unfinished, &self.to)?;
            let directory = self.to.parent().filter(|parent| *parent != Path::new(""));
            File::open(directory.unwrap_or(Path::new(".")))?.sync_all()?;
            Ok(moved)
        };
        let moved = moved.and_then(|moved| finish(moved).map_err(failed));
        if moved.is_err() {
            // If this fails, the `.part` suffix still marks the file as incomplete.
            let _: io::Result<()> = fs::remove_file(&unfinished);
        }
        moved
    }

    fn write(
        &self,
        location: &DataLocation,
        snapshots: &dyn Snapshots,
        name: &str,
        to: &mut dyn io::Write,
    ) -> Outcome<Moved> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let origin = Origin {
            made_by: concat!("millpond ", env!("CARGO_PKG_VERSION")),
            made_at: Timestamp::from_millis(i64::try_from(now).unwrap_or(i64::MAX)),
        };
        let bar = progress::of_rows();
        let mut to = to;
        let moved = export(snapshots, name, origin, &mut to, &mut |progress| {
            bar.set_length(progress.rows_total);
            bar.set_position(progress.rows);
        });
        bar.finish_and_clear();
        let moved = moved.map_err(|error| failure(WHAT, location, &error))?;
        to.flush().map_err(|error| failure(WHAT, location, &millpond_export::MoveError::Write(error)))?;
        if let Some(loss) = &moved.loss {
            notice(&format!("warning: {name}: {loss}"));
        }
        Ok(moved)
    }
}
