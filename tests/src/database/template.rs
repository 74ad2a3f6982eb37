//! The two servers' programs, and initialised data folders that are made once and copied.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context as _, Result, bail};

use super::build::{Build, Flavor, inner_path};
use crate::scratch::sweep;
use crate::{Program, cache_dir};

/// The folder that the servers' scratch folders are in; where they have a root it lies inside.
pub(super) fn instances_dir(build: Build) -> Result<PathBuf> {
    static SWEPT: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let dir = build.root()?.map_or_else(std::env::temp_dir, |root| root.join("tmp"));
    let mut swept = SWEPT.lock().unwrap_or_else(PoisonError::into_inner);
    if swept.insert(dir.clone()) {
        sweep(&dir);
    }
    Ok(dir)
}

/// The server of a folder with a `my.cnf`, ready to be started.
pub(super) fn server(build: Build, dir: &Path) -> Result<Program> {
    let config = format!("--defaults-file={}", inner_path(build, &dir.join("my.cnf"))?.display());
    // Not `--user=mysql`: a change of user clears the parent-death signal.
    let command = command_line(build)?;
    Ok(Program::new(&command[0]).args(&command[1..]).args([config.as_str(), "--user=root"]))
}

/// The words that start the server before its own options.
fn command_line(build: Build) -> Result<Vec<String>> {
    tool(build, ("mariadbd", "/usr/sbin/mysqld"))
}

/// The words that start one of a server's programs: MariaDB's by name, MySQL's by its path in the root.
pub(super) fn tool(build: Build, (mariadb, mysql): (&str, &str)) -> Result<Vec<String>> {
    let name = if build.flavor == Flavor::MariaDb { mariadb } else { mysql };
    let Some(root) = build.root()? else { return Ok(vec![find(name)?]) };
    let chroot = vec![find("chroot")?, root.display().to_string(), name.to_owned()];
    if rustix::process::geteuid().is_root() {
        return Ok(chroot);
    }
    // Only root may chroot; a user is root in a namespace of its own. The parent-death signal is set
    // again inside, since becoming root clears it.
    let unshare = ["unshare", "--map-root-user", "setpriv", "--pdeathsig", "KILL", "--"];
    Ok(unshare.iter().map(|s| (*s).to_owned()).chain(chroot).collect())
}

/// Copies the initialised data folder of this server's version to `data`; makes it first when there is none.
pub(super) fn copy_to(build: Build, data: &Path) -> Result<()> {
    let template = template(build)?;
    copy_tree(&template, data)?;
    forget_identity(data)
}

/// A server's identity is its own, not that of the one whose data it was given.
pub(super) fn forget_identity(data: &Path) -> Result<()> {
    match fs::remove_file(data.join("auto.cnf")) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(e.into()),
        _ => Ok(()),
    }
}

/// Copies a folder with `cp`, sharing blocks where the file system can.
pub(super) fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    let mut command = Command::new("cp");
    run(command.args(["-a", "--reflink=auto", "--sparse=auto", "--"]).arg(from).arg(to))
}

/// The template's folder, made under a lock so that test processes started together make it once.
fn template(build: Build) -> Result<PathBuf> {
    let name = build.name();
    let base = match build.root()? {
        Some(root) => root.join("var/lib/raft-dm-templates"),
        None => cache_dir().join("templates"),
    };
    fs::create_dir_all(&base).with_context(|| format!("cannot create {}", base.display()))?;
    let command = command_line(build)?;
    let version = Command::new(&command[0]).args(&command[1..]).args(["--no-defaults", "--version"]).output();
    let version = String::from_utf8(version.context("cannot ask a server for its version")?.stdout)?;
    let version = version.split_whitespace().find(|w| w.starts_with(|c: char| c.is_ascii_digit()));
    let version = version.with_context(|| format!("{name} gives no version"))?;
    let done = base.join(format!("{name}-{version}"));
    let lock = File::create(base.join(format!("{name}.lock")))?;
    lock.lock()?;
    if !done.exists() {
        let partial = base.join(format!("{name}-{version}.partial"));
        if partial.exists() {
            fs::remove_dir_all(&partial)?;
        }
        let inner = inner_path(build, &partial)?;
        let datadir = format!("--datadir={}", inner.display());
        let (command, options) = match build.flavor {
            Flavor::MariaDb => (
                tool(build, ("mariadb-install-db", ""))?,
                // A root does not know the machine's name: then the script wants to be forced.
                "--force --auth-root-authentication-method=normal --skip-test-db --innodb-log-file-size=32M",
            ),
            Flavor::MySql => {
                (command, "--initialize-insecure --innodb-redo-log-capacity=64M --innodb-use-native-aio=0")
            }
        };
        run(Command::new(&command[0])
            .args(&command[1..])
            .args(["--no-defaults", "--user=root"])
            .args(options.split(' '))
            .arg(datadir))?;
        fs::rename(&partial, &done)?;
    }
    Ok(done)
}

/// Runs a short command to its end; its output becomes part of the error.
fn run(command: &mut Command) -> Result<()> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("cannot run {command:?}"))?;
    if !output.status.success() {
        let text = [output.stdout, output.stderr].concat();
        bail!("{command:?}: {}\n{}", output.status, String::from_utf8_lossy(&text));
    }
    Ok(())
}

/// A program on `PATH` or in the folders for administrators, which a user's `PATH` may lack.
fn find(program: &str) -> Result<String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    for dir in dirs {
        let file = dir.join(program);
        if file.is_file() {
            return Ok(file.display().to_string());
        }
    }
    bail!("{program} is not installed: run deploy/install-deps.sh")
}
