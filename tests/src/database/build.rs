//! Whose programs a server is started with, and where they are.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use crate::cache_dir;

/// Which server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Flavor {
    /// Oracle's MySQL.
    MySql,
    /// MariaDB.
    MariaDb,
}

impl Flavor {
    /// Both.
    pub const ALL: [Self; 2] = [Self::MariaDb, Self::MySql];

    /// `mysql` or `mariadb`, as DM's source configuration writes it.
    pub fn name(self) -> &'static str {
        match self {
            Self::MySql => "mysql",
            Self::MariaDb => "mariadb",
        }
    }
}

/// Which version of it, as far as Debian has several.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Release {
    /// The one that nearly all tests run with.
    #[default]
    Usual,
    /// MariaDB 10.5.
    Older,
    /// MariaDB 11.8.
    Newer,
}

/// Whose programs a server is started with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Build {
    pub(super) flavor: Flavor,
    pub(super) release: Release,
}

impl Build {
    /// The whole Debian root that holds it, made by `deploy/server-root.sh`; `None`: it is the machine's own.
    pub(super) fn root(self) -> Result<Option<PathBuf>> {
        let (name, program) = match (self.flavor, self.release) {
            (Flavor::MariaDb, Release::Usual) => return Ok(None),
            (Flavor::MySql, Release::Usual) => ("mysql", "usr/sbin/mysqld"),
            (Flavor::MariaDb, Release::Older) => ("mariadb-10.5", "usr/sbin/mariadbd"),
            (Flavor::MariaDb, Release::Newer) => ("mariadb-11.8", "usr/sbin/mariadbd"),
            (Flavor::MySql, release) => bail!("there is no {release:?} MySQL to be installed"),
        };
        let root = cache_dir().join(format!("{name}-root"));
        if !root.join(program).exists() {
            bail!("no {name} in {}: run deploy/server-root.sh {name}", root.display());
        }
        Ok(Some(root))
    }

    pub(super) fn name(self) -> String {
        match self.release {
            Release::Usual => self.flavor.name().to_owned(),
            release => format!("{}-{release:?}", self.flavor.name()).to_lowercase(),
        }
    }
}

/// A path as the server sees it.
pub(super) fn inner_path(build: Build, path: &Path) -> Result<PathBuf> {
    match build.root()? {
        None => Ok(path.to_owned()),
        Some(root) => Ok(Path::new("/").join(path.strip_prefix(root)?)),
    }
}
