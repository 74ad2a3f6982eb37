//! Initialised data directories, which are created once for each server version and then copied.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail};
use parking_lot::Mutex;

use super::installation::Installation;
use super::{Flavor, Flush, Server, config};
use crate::Program;
use crate::scratch::remove_stale_dirs;

/// Central European Time with its daylight saving rule. The POSIX form needs no time zone files, which the Debian
/// roots lack.
const TIME_ZONE: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

/// Returns the parent of the servers' scratch directories. The first call removes what dead test processes
/// left there.
pub(super) fn instances_dir(server: Server, flush: Flush) -> Result<PathBuf> {
    static SWEPT: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    // In /dev/shm MariaDB maps its redo log into memory, and then rarely loses a commit when it is killed.
    let dir = Installation::locate(server)?.instances_dir(flush == Flush::Lossy);
    let mut swept = SWEPT.lock();
    if swept.insert(dir.clone()) {
        remove_stale_dirs(&dir);
    }
    Ok(dir)
}

/// Returns the command that starts a server with the `my.cnf` in `dir`.
pub(super) fn server_program(server: Server, dir: &Path) -> Result<Program> {
    let installation = Installation::locate(server)?;
    let config = format!("--defaults-file={}", installation.inner_path(&dir.join("my.cnf"))?.display());
    let command = installation.command(daemon_name(server))?;
    // Not `--user=mysql`: a change of user clears the parent-death signal.
    Ok(Program::new(&command[0]).args(&command[1..]).args([&config, "--user=root"]).env("TZ", TIME_ZONE))
}

pub(super) fn daemon_name(server: Server) -> &'static str {
    match server.flavor() {
        Flavor::MySql => "mysqld",
        Flavor::MariaDb => "mariadbd",
    }
}

/// Copies the initialised data directory of this version to `data`.
pub(super) fn copy_to(server: Server, data: &Path) -> Result<()> {
    copy_tree(&template(server)?, data)?;
    remove_server_uuid(data)
}

/// Deletes `auto.cnf` from a copied data directory, so that the server generates its own UUID.
pub(super) fn remove_server_uuid(data: &Path) -> Result<()> {
    match fs::remove_file(data.join("auto.cnf")) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(e.into()),
        _ => Ok(()),
    }
}

/// Copies a directory with `cp`, sharing blocks where the file system can.
pub fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    run(Command::new("cp").args(["-aT", "--reflink=auto", "--sparse=auto", "--"]).arg(from).arg(to))
}

/// Returns the template's directory. It is created under a lock, so that concurrent tests create it once.
fn template(server: Server) -> Result<PathBuf> {
    let installation = Installation::locate(server)?;
    let base = installation.templates_dir();
    fs::create_dir_all(&base).with_context(|| format!("cannot create {}", base.display()))?;
    let options = config::storage_options(server);
    // A template is valid for one build of the server and one set of options.
    let build = fs::metadata(installation.server_file(daemon_name(server))?)?;
    let key = format!("{} {} {}", build.len(), build.mtime(), options.join(" "));
    let done = base.join(format!("{server}-{:016x}", xxhash_rust::xxh3::xxh3_64(key.as_bytes())));
    let lock = File::create(base.join(format!("{server}.lock")))?;
    lock.lock()?;
    if done.exists() {
        return Ok(done);
    }
    let partial = base.join(format!("{server}.partial"));
    if partial.exists() {
        fs::remove_dir_all(&partial)?;
    }
    let (data, tmp) = (partial.join("data"), partial.join("tmp"));
    fs::create_dir_all(&tmp)?;
    let (program, initialize) = match server.flavor() {
        // A Debian root cannot resolve the machine's name, and the script then needs --force.
        Flavor::MariaDb => {
            ("mariadb-install-db", "--force --auth-root-authentication-method=normal --skip-test-db")
        }
        Flavor::MySql => (daemon_name(server), "--initialize-insecure"),
    };
    let words = installation.command(program)?;
    run(Command::new(&words[0])
        .args(&words[1..])
        .args(["--no-defaults", "--user=root"])
        .args(initialize.split(' '))
        .args(options.iter().chain(&installation.path_options()).map(|option| format!("--{option}")))
        .arg(format!("--datadir={}", installation.inner_path(&data)?.display()))
        .arg(format!("--tmpdir={}", installation.inner_path(&tmp)?.display())))?;
    // Most of a new data directory is zeros. Without them, each test copies a fraction of the bytes.
    let sparse = partial.join("sparse");
    run(Command::new("cp").args(["-a", "--sparse=always", "--"]).arg(&data).arg(&sparse))?;
    fs::rename(&sparse, &done)?;
    fs::remove_dir_all(&partial)?;
    Ok(done)
}

/// Runs a short command to completion. If the command fails, the error includes its output.
fn run(command: &mut Command) -> Result<()> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("cannot run {command:?}"))?;
    if !output.status.success() {
        let text = [output.stdout, output.stderr].concat();
        bail!("{command:?}: {}\n{}", output.status, String::from_utf8_lossy(&text));
    }
    Ok(())
}
