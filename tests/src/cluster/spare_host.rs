//! Copies of data directories, and processes that are not members of the cluster.

use std::{path::Path, process::Command};

use anyhow::{Result, ensure};

use super::{Cluster, Member, member::MemberSettings};
use crate::free_port;

/// A directory for the data and logs of further processes, which can have the names of members.
pub struct SpareHost {
    settings: MemberSettings,
}

impl Cluster {
    /// Creates a spare host below the cluster's directory.
    pub fn spare_host(&self) -> Result<SpareHost> {
        let dir = self.dir().join(format!("spare-{}", std::fs::read_dir(self.dir())?.count()));
        std::fs::create_dir(&dir)?;
        Ok(SpareHost { settings: MemberSettings { dir, is_spare: true, ..self.setup() } })
    }
}

impl SpareHost {
    /// Returns the host's directory.
    pub fn dir(&self) -> &Path {
        &self.settings.dir
    }

    /// Copies a member's data directory to this host, like a volume snapshot. A running member is frozen meanwhile.
    pub fn copy_from(&self, member: &Member) -> Result<()> {
        let copy = || copy_directory(member.data_dir(), &self.dir().join(member.name()));
        if !member.was_started() {
            return copy();
        }
        member.freeze()?;
        copy().and(member.thaw())
    }

    /// Replaces the data directory of a stopped member with this host's directory of the same name.
    pub fn restore_to(&self, member: &Member) -> Result<()> {
        ensure!(!member.was_started(), "{} is running", member.name());
        empty_directory(member.data_dir())?;
        copy_directory(&self.dir().join(member.name()), member.data_dir())
    }

    /// Prepares a master with its own ports, without starting it.
    pub fn master(&self, name: &str) -> Result<Member> {
        Member::master(&self.settings, name, (free_port(), free_port()), &[])
    }

    /// Prepares a worker with its own port, without starting it.
    pub fn worker(&self, name: &str, join: &str) -> Member {
        let port = free_port();
        Member::worker(&self.settings, name, (port, port), &[format!("--join={join}")])
    }
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    let output = Command::new("cp").arg("-aT").arg(from).arg(to).output()?;
    ensure!(
        output.status.success(),
        "cannot copy {}: {}",
        from.display(),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

/// Removes the contents of a directory, which may be a mount point.
pub(super) fn empty_directory(dir: &Path) -> Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() { std::fs::remove_dir_all(path)? } else { std::fs::remove_file(path)? }
    }
    Ok(())
}
