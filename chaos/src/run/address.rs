//! The address at which the run's own clients reach a server, whatever its port is and whichever replica has replaced it.
use std::{fs, os::unix::fs::symlink, path::PathBuf};

use anyhow::Result;
use dm_tests::{Database, Scratch};
use mysql_async::{Opts, OptsBuilder};

/// A symbolic link to the Unix socket of a server. A proxy would cost more processor time than the writers do.
pub(crate) struct ClientAddress {
    scratch: Scratch,
    login: Opts,
}

impl ClientAddress {
    pub(crate) fn new(server: &Database) -> Result<Self> {
        let address = Self { scratch: Scratch::new("address")?, login: server.opts() };
        address.move_to(server)?;
        Ok(address)
    }

    /// Returns the options for connecting as root.
    pub(crate) fn opts(&self) -> Opts {
        OptsBuilder::from_opts(self.login.clone()).socket(Some(self.link().display().to_string())).into()
    }

    /// Leads new connections to `server`.
    pub(crate) fn move_to(&self, server: &Database) -> Result<()> {
        let next = self.scratch.path().join("next");
        symlink(server.socket(), &next)?;
        Ok(fs::rename(next, self.link())?)
    }

    fn link(&self) -> PathBuf {
        self.scratch.path().join("sock")
    }
}
