//! Copies and restores a server's data directory, for example to roll a target back to an earlier state.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};

use super::installation::Installation;
use super::template::{copy_tree, instances_dir, remove_server_uuid};
use super::{Database, DatabaseOptions, Flavor};
use crate::Scratch;

/// A point-in-time copy of a data directory, which is removed when dropped.
#[derive(Debug)]
pub struct DataCopy {
    scratch: Scratch,
}

impl Database {
    /// Returns the `mysqlbinlog` or `mariadb-binlog` command line that prints all binlog files with decoded
    /// rows. That program shares no code with raft-dm.
    pub fn mysqlbinlog_command(&self) -> Result<Vec<String>> {
        let data = self.scratch.path().join("data");
        let installation = Installation::locate(self.server)?;
        let mut files = Vec::new();
        // Only the index has the order of files with different base names.
        for name in fs::read_to_string(data.join("binlog.index"))?.lines() {
            files.push(installation.inner_path(&data.join(name))?.display().to_string());
        }
        if files.is_empty() {
            bail!("no binlog files in {}", data.display());
        }
        let mut words = installation.command(match self.flavor() {
            Flavor::MySql => "mysqlbinlog",
            Flavor::MariaDb => "mariadb-binlog",
        })?;
        words.extend(["--base64-output=DECODE-ROWS".to_owned(), "--verbose".to_owned()]);
        words.extend(files);
        Ok(words)
    }

    /// Copies the data directory. A running server is suspended during the copy, so the result is what `kill
    /// -9` would have left at that moment.
    pub fn copy_datadir(&mut self) -> Result<DataCopy> {
        let copy =
            DataCopy { scratch: Scratch::new_in(&instances_dir(self.server, self.options.flush)?, "copy")? };
        let running = self.is_running()?;
        if running {
            self.freeze()?;
        }
        let copied = copy_tree(&self.scratch.path().join("data"), &copy.scratch.path().join("data"));
        if running {
            self.thaw()?;
        }
        copied.map(|()| copy)
    }

    /// Starts another server on a copy of this server's data, with its own UUID, server id and port.
    pub async fn start_copy(&self, copy: DataCopy) -> Result<Self> {
        remove_server_uuid(&copy.scratch.path().join("data"))?;
        let options = DatabaseOptions { server_id: None, ..self.options.clone() };
        Self::start_in(self.server, options, copy.scratch).await
    }

    /// Replaces the data directory of a stopped or killed server with a copy, which [`Database::restart`]
    /// then uses.
    pub fn restore_datadir(&mut self, copy: &DataCopy) -> Result<()> {
        if self.is_running()? {
            bail!("cannot restore the data directory of a running server: stop or kill the server first");
        }
        let data = self.scratch.path().join("data");
        fs::remove_dir_all(&data).with_context(|| format!("cannot remove {}", data.display()))?;
        copy_tree(&copy.scratch.path().join("data"), &data)
    }

    /// Returns the path of the newest binlog file.
    pub fn newest_binlog(&self) -> Result<PathBuf> {
        let data = self.dir().join("data");
        let index = fs::read_to_string(data.join("binlog.index"))?;
        Ok(data.join(index.lines().last().context("the binlog index is empty")?))
    }

    /// Restarts the server as if it had crashed while committing `statements`: its tables lack their changes, and its binlog
    /// has the beginning of their events. `written` maps the size of those events to the size of that beginning. No replica
    /// may be connected, unless it is meant to receive the complete events.
    pub async fn crash_while_logging(
        &mut self,
        statements: &[&str],
        written: impl FnOnce(usize) -> usize,
    ) -> Result<()> {
        let before = self.copy_datadir()?;
        let path = self.newest_binlog()?;
        self.run(statements).await?;
        self.kill9()?;
        let binlog = fs::read(&path)?;
        self.restore_datadir(&before)?;
        let start = usize::try_from(fs::metadata(&path)?.len())?;
        fs::write(&path, &binlog[..start + written(binlog.len() - start)])?;
        self.restart().await
    }

    /// Stops the server, and copies its binlog into the directory `to`.
    pub async fn save_binlog(&mut self, to: &Path) -> Result<()> {
        self.stop().await?;
        fs::create_dir_all(to)?;
        for file in binlog_and_uuid_files(&self.dir().join("data"))? {
            fs::copy(file.path(), to.join(file.file_name()))?;
        }
        Ok(())
    }

    /// Restarts the server with a saved binlog, and on MySQL with the matching server UUID.
    pub async fn restore_binlog(&mut self, from: &Path) -> Result<()> {
        self.stop().await?;
        let data = self.dir().join("data");
        for file in binlog_and_uuid_files(&data)? {
            fs::remove_file(file.path())?;
        }
        for file in binlog_and_uuid_files(from)? {
            fs::write(data.join(file.file_name()), fs::read(file.path())?)?;
        }
        self.restart().await
    }
}

fn binlog_and_uuid_files(dir: &Path) -> Result<Vec<fs::DirEntry>> {
    let entries = fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let mut files = entries.collect::<Result<Vec<_>, _>>()?;
    files.retain(|file| {
        file.file_name() == "auto.cnf" || file.path().file_stem().is_some_and(|stem| stem == "binlog")
    });
    Ok(files)
}
