//! Point-in-time recovery from a base backup and a WAL archive.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::{Cluster, copy};

/// A base backup of a running server, with the WAL from that point.
#[derive(Debug)]
pub struct Base {
    data: PathBuf,
}

/// A named restore point.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestorePoint {
    name: String,
}

impl Cluster {
    /// Creates and starts a cluster that archives its WAL.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_archived() -> anyhow::Result<Self> {
        let mut own = Self::without_data(&[("archive_mode", "on")])?;
        let archive = own.archive();
        fs::create_dir(&archive).context("the archive cannot be made")?;
        if let Some(account) = own.installation.account {
            account.give(&archive).context("the archive cannot be given away")?;
        }
        own.settings.push(("archive_command".to_owned(), format!("cp %p {}/%f", archive.display())));
        own.initialize()?;
        own.run_on_free_port()?;
        Ok(own)
    }

    /// Takes a base backup of the running server, like `pg_basebackup`.
    ///
    /// # Errors
    /// The server is not running, or a statement fails.
    pub fn base_backup(&self) -> anyhow::Result<Base> {
        let data = self.directory.join(crate::unique_name());
        self.copy_running(&data)?;
        Ok(Base { data })
    }

    /// Creates a restore point.
    ///
    /// # Errors
    /// The server is not running, or the statement fails.
    pub fn create_restore_point(&self) -> anyhow::Result<RestorePoint> {
        let name = crate::unique_name();
        self.sql("postgres", &format!("select pg_create_restore_point('{name}')"))?;
        Ok(RestorePoint { name })
    }

    /// Stops the server and recovers it to a restore point, on the same port and a new timeline.
    ///
    /// # Errors
    /// The server is not running, or the restore point is not in the archive.
    pub fn recover_to(&mut self, base: &Base, to: &RestorePoint) -> anyhow::Result<()> {
        // Only complete WAL segments are archived, and recovery needs the current one.
        self.sql("postgres", "select pg_switch_wal()")?;
        self.stop()?;
        fs::remove_dir_all(self.data_dir()).context("the data cannot be removed")?;
        copy(&base.data, &self.data_dir())?;
        fs::write(self.data_dir().join("recovery.signal"), "").context("recovery cannot be asked for")?;
        let restore = format!("cp {}/%f %p", self.archive().display());
        let settings = [
            ("restore_command", restore.as_str()),
            ("recovery_target_name", &to.name),
            ("recovery_target_action", "promote"),
        ];
        self.run_with(&settings)?;
        let rows = self.sql("postgres", "select pg_is_in_recovery()")?;
        ensure!(rows == [[Some("f".to_owned())]], "it goes on as it was: {rows:?}");
        Ok(())
    }

    /// Copies the data of the running server, using PostgreSQL's low-level backup API.
    pub(super) fn copy_running(&self, to: &Path) -> anyhow::Result<()> {
        std::thread::scope(|scope| {
            let copied = scope.spawn(|| self.copy_in_session(to)).join();
            copied.unwrap_or_else(|_| anyhow::bail!("the client panicked over a copy of the data"))
        })
    }

    /// Takes the copy in one session, because a backup ends with its session.
    fn copy_in_session(&self, to: &Path) -> anyhow::Result<()> {
        let mut client = postgres::Client::connect(&self.url("postgres"), postgres::NoTls)?;
        let rows = client.query("select current_setting('server_version_num')::int >= 150000", &[])?;
        let (begin, end) = match rows.first().is_some_and(|row| row.get(0)) {
            true => ("select pg_backup_start('copy', true)", "select labelfile from pg_backup_stop(false)"),
            false => (
                "select pg_start_backup('copy', true, false)",
                "select labelfile from pg_stop_backup(false, false)",
            ),
        };
        client.query(begin, &[])?;
        copy_while_written(&self.data_dir(), to)?;
        let label: String = client.query_one(end, &[])?.get(0);
        // All the WAL that the copy needs has now been written.
        fs::remove_dir_all(to.join("pg_wal")).context("the copied log cannot be removed")?;
        copy_while_written(&self.data_dir().join("pg_wal"), &to.join("pg_wal"))?;
        fs::remove_file(to.join("postmaster.pid")).context("the server's mark cannot be removed")?;
        let file = to.join("backup_label");
        fs::write(&file, label).context("the label cannot be written")?;
        match self.installation.account {
            Some(account) => account.give(&file).context("the label cannot be given away"),
            None => Ok(()),
        }
    }

    fn archive(&self) -> PathBuf {
        self.directory.join("archive")
    }
}

/// Copies with `cp -a`. Files that are deleted during the copy are not needed.
fn copy_while_written(from: &Path, to: &Path) -> anyhow::Result<()> {
    let output = Command::new("cp").env("LC_ALL", "C").arg("-a").arg(from).arg(to).output();
    let output = output.context("cp cannot be run")?;
    let said = String::from_utf8_lossy(&output.stderr);
    let is_gone = |line: &str| line.ends_with("No such file or directory");
    ensure!(
        output.status.success() || said.lines().all(is_gone),
        "{} cannot be copied: {said}",
        from.display()
    );
    Ok(())
}
