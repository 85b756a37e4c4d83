//! Standbys, which replicate another cluster until they are promoted.

use anyhow::{Context as _, ensure};

use super::{Cluster, copy};

impl Cluster {
    /// Creates a hot standby with this name, which replicates this cluster through `port`.
    ///
    /// # Errors
    /// This server is not running, or a statement fails.
    pub fn standby(&self, name: &str, port: u16) -> anyhow::Result<Self> {
        let follow = format!(
            "host=127.0.0.1 port={port} user={} sslmode=disable gssencmode=disable application_name={name}",
            super::ROLE
        );
        let mut own = Self::without_data(&[("primary_conninfo", &follow)])?;
        let copied = self.directory.join(crate::unique_name());
        self.copy_running(&copied)?;
        copy(&copied, &own.data_dir())?;
        std::fs::write(own.data_dir().join("standby.signal"), "").context("it cannot be made a standby")?;
        own.is_standby = true;
        own.run_on_free_port()?;
        Ok(own)
    }

    /// Clones this running cluster into an independent one with the same system identifier.
    ///
    /// # Errors
    /// This server is not running, or a statement fails.
    pub fn twin(&self) -> anyhow::Result<Self> {
        let mut own = Self::without_data(&[])?;
        let copied = self.directory.join(crate::unique_name());
        self.copy_running(&copied)?;
        copy(&copied, &own.data_dir())?;
        own.run_on_free_port()?;
        Ok(own)
    }

    /// Restarts the server on a new timeline, as after a failover without data loss.
    ///
    /// # Errors
    /// It is not running.
    pub fn raise_timeline(&mut self) -> anyhow::Result<()> {
        self.stop()?;
        std::fs::write(self.data_dir().join("standby.signal"), "").context("it cannot be made a standby")?;
        self.is_standby = true;
        self.run()?;
        self.promote()
    }

    /// Dumps a database and loads it into a new one, in this cluster or another.
    ///
    /// # Errors
    /// One of the servers is not running, or a statement fails.
    pub fn load_dump(&self, database: &str, into: &Self, name: &str) -> anyhow::Result<()> {
        into.create_database(name)?;
        let dump = self.directory.join(crate::unique_name());
        self.run_client(self.installation.command("pg_dump").arg("--file").arg(&dump), database)?;
        into.load_file(name, &dump)
    }

    /// Runs a plain-text dump in a database.
    ///
    /// # Errors
    /// The file cannot be read, or a statement fails.
    pub fn load_file(&self, database: &str, dump: &std::path::Path) -> anyhow::Result<()> {
        let mut psql = self.installation.command("psql");
        self.run_client(psql.arg("--set=ON_ERROR_STOP=1").stdin(std::fs::File::open(dump)?), database)
    }

    fn run_client(&self, command: &mut std::process::Command, database: &str) -> anyhow::Result<()> {
        command.current_dir(&self.directory).arg("--dbname").arg(self.url(database));
        let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
        ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Promotes a standby and waits until it is a primary.
    ///
    /// # Errors
    /// The cluster is not a standby.
    pub fn promote(&mut self) -> anyhow::Result<()> {
        let rows = self.sql("postgres", "select pg_promote()")?;
        ensure!(rows == [[Some("t".to_owned())]], "it is not promoted: {rows:?}");
        self.is_standby = false;
        Ok(())
    }
}
