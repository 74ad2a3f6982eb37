//! Where the programs of each server version are installed, and how they are started.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};

use super::Server;
use crate::cache_dir;

/// The programs of one server version.
#[derive(Debug)]
pub(super) enum Installation {
    /// The machine's own packages.
    System,
    /// An environment that `deploy/test-tools/conda-install.sh` created.
    Conda(PathBuf),
    /// A Debian root that `deploy/test-tools/server-root.sh` created. Its programs run under chroot.
    Chroot(PathBuf),
}

impl Installation {
    /// Finds the installation, or returns an error that says how to create it.
    pub(super) fn locate(server: Server) -> Result<Self> {
        let name = match server {
            Server::MariaDb => return Ok(Self::System),
            Server::MySql57 | Server::MySql80 | Server::MySql84 => {
                let prefix = std::path::absolute(cache_dir().join("conda").join(server.name()))?;
                ensure!(
                    prefix.join("installed").exists(),
                    not_installed(server, &format!("conda-install.sh {server}"))
                );
                return Ok(Self::Conda(prefix));
            }
            Server::MySql97 => "mysql",
            Server::MariaDb105 | Server::MariaDb118 => server.name(),
        };
        let root = cache_dir().join(format!("{name}-root"));
        ensure!(root.exists(), not_installed(server, &format!("server-root.sh {name}")));
        Ok(Self::Chroot(root))
    }

    /// Returns the command line that starts one of the server's programs, without its arguments.
    pub(super) fn command(&self, program: &str) -> Result<Vec<String>> {
        let root = match self {
            Self::System => return Ok(vec![find_program(program)?]),
            Self::Conda(prefix) => return Ok(vec![prefix.join("bin").join(program).display().to_string()]),
            Self::Chroot(root) => root,
        };
        // A user's PATH may lack the directory of the server.
        let sbin = Path::new("usr/sbin").join(program);
        let program =
            if root.join(&sbin).exists() { format!("/{}", sbin.display()) } else { program.to_owned() };
        let chroot = vec![find_program("chroot")?, root.display().to_string(), program];
        if rustix::process::geteuid().is_root() {
            return Ok(chroot);
        }
        // Only root may chroot; a user is root in a namespace of its own. The parent-death signal is set
        // again inside, since becoming root clears it.
        let unshare = ["unshare", "--map-root-user", "setpriv", "--pdeathsig", "KILL", "--"];
        Ok(unshare.iter().map(|s| (*s).to_owned()).chain(chroot).collect())
    }

    /// Returns the executable file of `mysqld` or `mariadbd`.
    pub(super) fn server_file(&self, daemon: &str) -> Result<PathBuf> {
        Ok(match self {
            Self::System => find_program(daemon)?.into(),
            Self::Conda(prefix) => prefix.join("bin").join(daemon),
            Self::Chroot(root) => root.join("usr/sbin").join(daemon),
        })
    }

    /// Returns the server options that locate the installation's files. MySQL 5.7 does not find them by
    /// itself.
    pub(super) fn path_options(&self) -> Vec<String> {
        let Self::Conda(prefix) = self else { return Vec::new() };
        let prefix = prefix.display();
        vec![format!("lc-messages-dir={prefix}/share/mysql"), format!("plugin-dir={prefix}/lib/plugin")]
    }

    /// Translates a path of this machine into the path that the server sees.
    pub(super) fn inner_path(&self, path: &Path) -> Result<PathBuf> {
        match self {
            Self::Chroot(root) => Ok(Path::new("/").join(path.strip_prefix(root)?)),
            _ => Ok(path.to_owned()),
        }
    }

    /// Returns the parent of the servers' scratch directories. `on_disk` avoids the temporary directory,
    /// which may be in memory.
    pub(super) fn instances_dir(&self, on_disk: bool) -> PathBuf {
        match self {
            Self::Chroot(root) => root.join("tmp"),
            _ if on_disk => cache_dir().join("scratch"),
            _ => std::env::temp_dir(),
        }
    }

    /// Returns the directory that holds initialised data directories.
    pub(super) fn templates_dir(&self) -> PathBuf {
        match self {
            Self::Chroot(root) => root.join("var/lib/raft-dm-templates"),
            _ => cache_dir().join("templates"),
        }
    }
}

impl Server {
    /// Fails with advice unless this version can be started.
    pub fn check_installed(self) -> Result<()> {
        Installation::locate(self)?.server_file(super::template::daemon_name(self)).map(drop)
    }
}

/// Returns whether the working directory is in a checkout of raft-dm. A package has none of its scripts.
pub fn is_in_checkout() -> bool {
    let is_root = |dir: &Path| dir.join("deploy/test-tools/conda-install.sh").is_file();
    std::env::current_dir().is_ok_and(|dir| dir.ancestors().any(is_root))
}

fn not_installed(server: Server, script: &str) -> String {
    if is_in_checkout() {
        format!("no {server} in {}: run deploy/test-tools/{script}", cache_dir().display())
    } else {
        format!("{server} is not installed for dm-chaos; only a checkout of raft-dm can install it")
    }
}

/// Finds a program on `PATH` or in the `sbin` directories, which a user's `PATH` may lack.
pub fn find_program(program: &str) -> Result<String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    for dir in dirs {
        let file = dir.join(program);
        if file.is_file() {
            return Ok(file.display().to_string());
        }
    }
    let package = match program {
        "pt-online-schema-change" => "percona-toolkit",
        "chroot" => "coreutils",
        _ => "mariadb-server",
    };
    bail!("{program} is not installed: install the package {package}")
}
