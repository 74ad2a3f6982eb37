//! The output directory of `deploy/release.sh`.
use std::{env, fs, path::PathBuf};

use crate::install::VERSION;

pub(super) struct Dist(pub PathBuf);

impl Dist {
    /// Returns the directory in `RAFT_DM_DIST`.
    pub(super) fn from_env() -> Self {
        let dir = env::var_os("RAFT_DM_DIST").expect("RAFT_DM_DIST is not set: run tests/run.sh --extended");
        Self(fs::canonicalize(dir).expect("the directory that RAFT_DM_DIST names"))
    }

    pub(super) fn package(&self) -> PathBuf {
        let mut files = fs::read_dir(&self.0).unwrap().map(|entry| entry.unwrap().path());
        files.find(|file| file.extension().is_some_and(|end| end == "deb")).expect("a Debian package")
    }

    pub(super) fn tarball(&self) -> PathBuf {
        self.0.join(format!("raft-dm-{VERSION}-linux-{}.tar.gz", env::consts::ARCH))
    }

    pub(super) fn hooks_image(&self) -> PathBuf {
        self.0.join(format!("raft-dm-{VERSION}-linux-{}-image-hooks.tar", env::consts::ARCH))
    }

    pub(super) fn image(&self) -> PathBuf {
        self.0.join(format!("raft-dm-{VERSION}-linux-{}-image.tar", env::consts::ARCH))
    }
}
