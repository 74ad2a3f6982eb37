//! Copies of a server's data folder: putting a target back into its past.

use std::fs;

use anyhow::{Context as _, Result, bail};

use super::installation::Installation;
use super::template::{copy_tree, forget_identity, instances_dir};
use super::{Database, DatabaseOptions, Flavor};
use crate::Scratch;

/// A copy of a data folder as it was at one moment; removed when dropped.
#[derive(Debug)]
pub struct DataCopy {
    scratch: Scratch,
}

impl Database {
    /// The server's own program that prints its whole binlog, with the rows as comments; it shares no code with us.
    pub fn binlog_reader(&self) -> Result<Vec<String>> {
        let data = self.scratch.path().join("data");
        let installation = Installation::of(self.server)?;
        let mut files = Vec::new();
        for entry in fs::read_dir(&data)? {
            let path = entry?.path();
            let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default();
            if name.strip_prefix("binlog.").is_some_and(|n| n.parse::<u64>().is_ok()) {
                files.push(installation.inner_path(&path)?.display().to_string());
            }
        }
        files.sort();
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

    /// Copies the data folder. A running server is frozen meanwhile and thawed afterwards: the copy is what a
    /// `kill -9` at that moment would have left.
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

    /// Starts another server, with an identity and a port of its own, on a copy of this one's data.
    pub async fn start_copy(&self, copy: DataCopy) -> Result<Self> {
        forget_identity(&copy.scratch.path().join("data"))?;
        let options = DatabaseOptions { server_id: None, ..self.options.clone() };
        Self::start_in(self.server, options, copy.scratch).await
    }

    /// Replaces the data folder of a stopped or killed server by a copy; [`Database::restart`] starts from it.
    pub fn restore_datadir(&mut self, copy: &DataCopy) -> Result<()> {
        if self.is_running()? {
            bail!("stop or kill the server before its data folder is replaced");
        }
        let data = self.scratch.path().join("data");
        fs::remove_dir_all(&data).with_context(|| format!("cannot remove {}", data.display()))?;
        copy_tree(&copy.scratch.path().join("data"), &data)
    }
}
