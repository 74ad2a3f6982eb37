//! The output directory of `deploy/release.sh`.
use std::{env, fs, path::PathBuf};

use crate::install::VERSION;

pub struct Dist(pub PathBuf);

impl Dist {
    /// Returns the directory in `RAFT_DM_DIST`. If the variable is unset, panics in CI, and elsewhere prints
    /// a notice and returns `None`.
    pub fn from_env() -> Option<Self> {
        let Some(dir) = env::var_os("RAFT_DM_DIST") else {
            let advice = "set RAFT_DM_DIST to the output directory of deploy/release.sh";
            assert!(env::var_os("CI").is_none(), "{advice}");
            eprintln!("NOT TESTED: {advice}");
            return None;
        };
        Some(Self(fs::canonicalize(dir).expect("the directory that RAFT_DM_DIST names")))
    }

    pub fn package(&self) -> PathBuf {
        let mut files = fs::read_dir(&self.0).unwrap().map(|entry| entry.unwrap().path());
        files.find(|file| file.extension().is_some_and(|end| end == "deb")).expect("a Debian package")
    }

    pub fn tarball(&self) -> PathBuf {
        self.0.join(format!("raft-dm-{VERSION}-linux-{}.tar.gz", env::consts::ARCH))
    }

    pub fn image(&self) -> PathBuf {
        self.0.join(format!("raft-dm-{VERSION}-linux-{}-image.tar", env::consts::ARCH))
    }
}
