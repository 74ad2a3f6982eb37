//! A separate file system for one directory, which a test can fill or freeze.
use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};

use crate::Scratch;

/// An ext4 file system in a file, mounted by a loop device; unmounted when dropped.
#[derive(Debug)]
pub struct Disk {
    mount_point: PathBuf,
    image: PathBuf,
}

impl Disk {
    /// Unmounts the file systems of test processes that no longer exist.
    fn unmount_stale() -> Result<()> {
        for line in std::fs::read_to_string("/proc/mounts")?.lines() {
            let Some(dir) = line.split(' ').nth(1).filter(|f| f.contains("/raft-dm-")) else { continue };
            let owner = dir.split_once("/raft-dm-").and_then(|(_, rest)| rest.split('-').next());
            let Some(owner) = owner.and_then(|pid| pid.parse::<u32>().ok()) else { continue };
            if !Path::new(&format!("/proc/{owner}")).exists() {
                drop(Command::new("fsfreeze").arg("-u").arg(dir).output());
                run(Command::new("umount").arg("-l").arg(dir))?;
            }
        }
        Ok(())
    }

    /// Fails if this machine does not permit mounting. First unmounts the file systems that dead test
    /// processes left behind.
    pub fn check_mount_permitted() -> Result<()> {
        Self::unmount_stale()?;
        let scratch = Scratch::new("disk")?;
        Self::mount(&scratch.path().join("disk"), 8).map(drop)
    }

    /// Mounts a new file system of `mib` MiB on `dir`, creating the directory if necessary. Fails if mounting
    /// is not permitted.
    pub fn mount(dir: &Path, mib: u64) -> Result<Self> {
        std::fs::create_dir_all(dir)?;
        let image = dir.with_extension("image");
        std::fs::File::create(&image)?.set_len(mib << 20)?;
        run(Command::new("mkfs.ext4").arg("-q").arg(&image))?;
        run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(dir))
            .context("cannot mount a loop device (run as root)")?;
        let disk = Self { mount_point: dir.to_owned(), image };
        // Callers expect an empty directory.
        std::fs::remove_dir(dir.join("lost+found"))?;
        Ok(disk)
    }

    /// Freezes the file system, so that every write blocks.
    pub fn freeze(&self) -> Result<()> {
        run(Command::new("fsfreeze").arg("-f").arg(&self.mount_point))
    }

    /// Unfreezes the file system, so that writes continue.
    pub fn thaw(&self) -> Result<()> {
        run(Command::new("fsfreeze").arg("-u").arg(&self.mount_point))
    }

    /// Uses up all free space with a filler file.
    pub fn fill(&self) -> Result<()> {
        use std::io::Write as _;
        let mut file = std::fs::File::create(self.filler_path())?;
        // Halve the write size until not even one byte fits.
        let mut block = vec![1; 1 << 20];
        while !block.is_empty() {
            match file.write(&block) {
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::StorageFull => {
                    block.truncate(block.len() / 2)
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Frees the space that [`Self::fill`] used up.
    pub fn free(&self) -> Result<()> {
        Ok(std::fs::remove_file(self.filler_path())?)
    }

    fn filler_path(&self) -> PathBuf {
        self.mount_point.join("filler")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A frozen file system cannot be unmounted. Unfreezing is harmless if it is not frozen.
        drop(Command::new("fsfreeze").arg("-u").arg(&self.mount_point).output());
        if let Err(error) = run(Command::new("umount").arg("-l").arg(&self.mount_point)) {
            eprintln!("{error:#}");
        }
        drop(std::fs::remove_file(&self.image));
    }
}

/// Runs a command to completion. If the command fails, the error includes its standard error.
fn run(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {}", stderr.trim());
    Ok(())
}
