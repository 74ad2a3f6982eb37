//! Holds a cutover's coordinator between two actions, through the files that its test switches watch.
use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;
use dm_tests::{Scratch, wait_until_value};

use super::{STEP_TIMEOUT, operator::RunningCommand};

/// A stale worker stays frozen while another worker fails, and a third must then take over.
pub(super) const WORKERS: [&str; 3] = ["w1", "w2", "w3"];

pub(super) struct Holds(Scratch);

impl Holds {
    pub(super) fn new() -> Result<Self> {
        let scratch = Scratch::new("cutover-holds")?;
        for worker in WORKERS {
            fs::create_dir(scratch.path().join(worker))?;
        }
        Ok(Self(scratch))
    }

    /// Returns the value of `RAFT_DM_HOLD_DIR`.
    pub(super) fn dir(&self) -> &Path {
        self.0.path()
    }

    /// Makes any worker stop at `point`.
    pub(super) fn arm(&self, point: &str) -> Result<()> {
        for worker in WORKERS {
            fs::write(self.file(worker, point), "")?;
        }
        Ok(())
    }

    /// Returns the worker that has stopped at `point`, or `None` if `command` exits first.
    pub(super) async fn wait(&self, point: &str, command: &RunningCommand) -> Result<Option<String>> {
        wait_until_value(STEP_TIMEOUT, format!("the hold point {point}"), || async {
            let held =
                WORKERS.into_iter().find(|worker| self.file(worker, point).with_extension("held").exists());
            Ok(match held {
                Some(worker) => Some(Some(worker.to_owned())),
                // The wait ends without a worker.
                None if command.has_exited() => Some(None),
                None => None,
            })
        })
        .await
    }

    pub(super) fn release_all(&self) -> Result<()> {
        for worker in WORKERS {
            for entry in fs::read_dir(self.dir().join(worker))? {
                fs::remove_file(entry?.path())?;
            }
        }
        Ok(())
    }

    fn file(&self, worker: &str, point: &str) -> PathBuf {
        self.dir().join(worker).join(format!("cutover_{point}"))
    }
}
