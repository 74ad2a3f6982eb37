//! A cluster of real `dm-master` and `dm-worker` processes.

mod background;
mod dmctl;
mod files;
mod hold;
mod member;
mod spare_host;
mod states;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde_json::Value as Json;

pub use dmctl::{DmctlOutput, isolated_command};
pub use files::{SourceFile, TaskFile};
pub use hold::Hold;
pub use member::Member;
pub use spare_host::SpareHost;

use crate::{Disk, Network, Scratch, free_port, wait_until_value};

/// How long masters and workers may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The size and settings of a cluster.
#[derive(Debug, Clone, Default)]
pub struct ClusterOptions {
    /// Masters, named `m1`, `m2`, ...
    pub masters: usize,
    /// Workers, named `w1`, `w2`, ...
    pub workers: usize,
    /// The listening port and the advertised port (a proxy's, for instance) of each worker. A worker without
    /// an entry uses one free port for both.
    pub worker_ports: Vec<(u16, u16)>,
    /// The client port and the peer port of each master. A master without an entry uses free ports.
    pub master_ports: Vec<(u16, u16)>,
    /// The directory that contains the programs. The default is [`bin_dir`].
    pub programs: Option<PathBuf>,
    /// Additional arguments for each master.
    pub master_args: Vec<String>,
    /// Additional arguments for each worker.
    pub worker_args: Vec<String>,
    /// Environment of every process (failpoints, for instance).
    pub env: Vec<(String, String)>,
    /// Enables [`Cluster::hold_at`].
    pub holds: bool,
    /// If set, each member's data directory is a separate file system of this many MiB.
    pub disks: Option<u64>,
    /// The delay added to each `fsync` and `fdatasync` of a master or worker. Requires strace.
    pub sync_delay: Option<Duration>,
    /// Enables [`Cluster::move_clock`]. Requires [`clocks_can_move`].
    pub clocks: bool,
    /// Enables TLS on all connections. The directory contains `ca.pem`, and the `node.pem` and `node.key`
    /// that all members share.
    pub certificates: Option<PathBuf>,
    /// The network in which each master has its own namespace, while workers use the host address. Without a
    /// network, all members listen on 127.0.0.1.
    pub network: Option<Arc<Network>>,
}

/// Returns the path of libfaketime, if it is installed.
fn find_libfaketime() -> Option<PathBuf> {
    let libraries = std::fs::read_dir("/usr/lib").ok()?.filter_map(|entry| Some(entry.ok()?.path()));
    libraries.map(|dir| dir.join("faketime/libfaketimeMT.so.1")).find(|library| library.is_file())
}

/// Returns whether libfaketime, which shifts the members' clocks, is installed.
pub fn clocks_can_move() -> bool {
    find_libfaketime().is_some()
}

/// Real `dm-master` and `dm-worker` processes on free ports, with their own scratch directory. Dropping the
/// cluster kills them.
#[derive(Debug)]
pub struct Cluster {
    options: ClusterOptions,
    bin_dir: PathBuf,
    members: Vec<Member>,
    // Declared after `members`, so that the processes are killed before their disks are unmounted.
    disks: Vec<(String, Disk)>,
    // Declared last, so that the processes are killed before the directory is removed.
    scratch: Scratch,
}

impl Cluster {
    /// Starts a cluster of the given size, and waits until there is a leader and every worker is registered.
    pub async fn start(masters: usize, workers: usize) -> Result<Self> {
        Self::start_with(ClusterOptions { masters, workers, ..ClusterOptions::default() }).await
    }

    /// Starts a cluster and waits until there is a leader and every worker is registered.
    pub async fn start_with(mut options: ClusterOptions) -> Result<Self> {
        let scratch = Scratch::new("cluster")?;
        if options.holds {
            let dir = scratch.path().join(hold::HOLD_DIR);
            options.env.push(("RAFT_DM_HOLD_DIR".to_owned(), dir.display().to_string()));
        }
        let bin_dir = options.programs.clone().map_or_else(bin_dir, Ok)?;
        let mut cluster = Self { bin_dir, members: Vec::new(), disks: Vec::new(), scratch, options };
        let given = cluster.options.master_ports.iter().copied();
        let ports = given.chain(std::iter::repeat_with(|| (free_port(), free_port())));
        let ports: Vec<(u16, u16)> = ports.take(cluster.options.masters).collect();
        let mut peers = Vec::new();
        for (i, (_, peer)) in ports.iter().enumerate() {
            let name = format!("m{}", i + 1);
            peers.push(format!("{name}=http://{}:{peer}", cluster.setup().master_host(&name)?));
        }
        let peers = peers.join(",");
        for (i, ports) in ports.into_iter().enumerate() {
            let mut args = vec![format!("--initial-cluster={peers}")];
            args.extend(cluster.options.master_args.iter().cloned());
            args.extend(cluster.tls_args("node"));
            let member = Member::master(&cluster.setup(), &format!("m{}", i + 1), ports, &args)?;
            cluster.members.push(member);
        }
        for i in 0..cluster.options.workers {
            cluster.push_worker(&format!("w{}", i + 1), &[]);
        }
        if let Some(mib) = cluster.options.disks {
            for member in &cluster.members {
                let folder = cluster.scratch.path().join(member.name());
                cluster.disks.push((member.name().to_owned(), Disk::mount(&folder, mib)?));
            }
        }
        if cluster.options.clocks {
            let library = find_libfaketime().context("libfaketime is not installed")?;
            for member in &mut cluster.members {
                let file = cluster.scratch.path().join(format!("{}.clock", member.name()));
                std::fs::write(&file, "+0")?;
                member.set_env("LD_PRELOAD", &library.display().to_string());
                member.set_env("FAKETIME_TIMESTAMP_FILE", &file.display().to_string());
                member.set_env("FAKETIME_CACHE_DURATION", "1");
                // Only the wall clock jumps, as when an operator sets the time.
                member.set_env("DONT_FAKE_MONOTONIC", "1");
            }
        }
        let started = match cluster.members.iter_mut().try_for_each(Member::start) {
            Ok(()) => cluster.wait_ready().await,
            Err(e) => Err(e),
        };
        if let Err(e) = started {
            cluster.scratch.keep();
            return Err(e.context(cluster.log_tails()));
        }
        Ok(cluster)
    }

    /// Starts another worker with additional arguments, and waits until it is registered.
    pub async fn add_worker(&mut self, name: &str, args: &[String]) -> Result<()> {
        self.start_worker(name, args)?;
        self.wait_ready().await
    }

    /// Starts another worker without waiting for its registration.
    pub fn start_worker(&mut self, name: &str, args: &[String]) -> Result<()> {
        self.push_worker(name, args);
        self.member_mut(name)?.start()
    }

    /// Starts another master, which joins the cluster. Does not wait until the master is ready.
    pub fn add_master(&mut self, name: &str) -> Result<()> {
        let mut args = vec![format!("--join={}", self.master_addrs())];
        args.extend(self.options.master_args.iter().cloned());
        args.extend(self.tls_args("node"));
        let mut member = Member::master(&self.setup(), name, (free_port(), free_port()), &args)?;
        member.start()?;
        self.members.push(member);
        Ok(())
    }

    /// Kills a member with SIGKILL if it is running, and empties its data directory.
    pub fn lose_disk(&mut self, name: &str) -> Result<()> {
        if self.member(name)?.was_started() {
            self.kill9(name)?;
        }
        spare_host::empty_directory(self.member(name)?.data_dir())
    }

    /// Removes a master that has lost its disk from the cluster, and starts it again to join as a new member.
    pub async fn replace_master(&mut self, name: &str) -> Result<()> {
        self.dmctl(&["offline-member", "--master", "--name", name]).await?.success()?;
        self.member_mut(name)?.start()
    }

    /// Simulates disaster recovery: wipes all other masters, forces a new cluster from the data directory of
    /// master `name`, and lets the others join. Does not wait until the masters are ready.
    pub async fn recover_from(&mut self, name: &str) -> Result<()> {
        let others: Vec<String> = self.names(true).into_iter().filter(|other| other != name).collect();
        for other in &others {
            self.lose_disk(other)?;
        }
        self.kill9(name)?;
        let surviving_dir = self.scratch.path().join(format!("{name}.left"));
        std::fs::rename(self.scratch.path().join(name), &surviving_dir)?;
        let member = self.member_mut(name)?;
        member.recover(&surviving_dir).await?;
        member.start()?;
        let first = member.addr();
        for other in &others {
            let member = self.member_mut(other)?;
            member.join(&first);
            member.start()?;
        }
        Ok(())
    }

    /// Returns the cluster's scratch directory.
    pub fn dir(&self) -> &Path {
        self.scratch.path()
    }

    /// Keeps the scratch directory after the cluster is dropped.
    pub fn keep(&self) {
        self.scratch.keep();
    }

    /// Returns the masters' network. Fails if [`ClusterOptions::network`] is not set.
    pub fn network(&self) -> Result<&Network> {
        self.options.network.as_deref().context("the cluster was started without the `network` option")
    }

    /// Returns the master or worker with this name.
    pub fn member(&self, name: &str) -> Result<&Member> {
        self.members
            .iter()
            .find(|m| m.name() == name)
            .with_context(|| format!("the cluster has no member {name}"))
    }

    /// Returns the master or worker with this name, mutably.
    pub fn member_mut(&mut self, name: &str) -> Result<&mut Member> {
        self.members
            .iter_mut()
            .find(|m| m.name() == name)
            .with_context(|| format!("the cluster has no member {name}"))
    }

    /// Returns the file system of a member's data directory. Requires [`ClusterOptions::disks`].
    pub fn disk(&self, name: &str) -> Result<&Disk> {
        let disk = self.disks.iter().find(|(owner, _)| owner == name);
        disk.map(|(_, disk)| disk).with_context(|| format!("member {name} has no separate file system"))
    }

    /// Offsets a member's wall clock by `seconds` from the real time. The change takes effect within a
    /// second. Requires [`ClusterOptions::clocks`].
    pub fn move_clock(&self, name: &str, seconds: i64) -> Result<()> {
        let file = self.scratch.path().join(format!("{name}.clock"));
        // libfaketime may read the file at any moment, so replace it atomically.
        let new = file.with_extension("clock.new");
        std::fs::write(&new, format!("{seconds:+}"))?;
        Ok(std::fs::rename(new, file)?)
    }

    /// Returns the names of the masters if `masters` is true, and otherwise those of the workers.
    pub fn names(&self, masters: bool) -> Vec<String> {
        self.members.iter().filter(|m| m.is_master() == masters).map(|m| m.name().to_owned()).collect()
    }

    /// Returns the masters' client addresses, separated by commas as `--master-addr` expects.
    pub fn master_addrs(&self) -> String {
        let masters = self.members.iter().filter(|m| m.is_master());
        masters.map(Member::addr).collect::<Vec<_>>().join(",")
    }

    /// Writes a file into the scratch directory for `dmctl` to read, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> Result<PathBuf> {
        let path = self.scratch.path().join(name);
        std::fs::write(&path, text)?;
        Ok(path)
    }

    /// Kills a member with SIGKILL.
    pub fn kill9(&mut self, name: &str) -> Result<()> {
        self.member_mut(name)?.kill9()
    }

    /// Sends SIGTERM to a member and waits until it exits.
    pub async fn stop(&mut self, name: &str) -> Result<()> {
        self.member_mut(name)?.stop().await
    }

    /// Suspends a member with SIGSTOP.
    pub fn freeze(&self, name: &str) -> Result<()> {
        self.member(name)?.freeze()
    }

    /// Resumes a suspended member with SIGCONT.
    pub fn thaw(&self, name: &str) -> Result<()> {
        self.member(name)?.thaw()
    }

    /// Restarts a member with the same data and ports, killing it first if it is running. Does not wait until
    /// the member is ready.
    pub fn restart(&mut self, name: &str) -> Result<()> {
        self.member_mut(name)?.restart()
    }

    /// Waits until the cluster has a leader, and returns its name.
    pub async fn leader(&self) -> Result<String> {
        wait_until_value(READY_TIMEOUT, "a leader", || async {
            let members = self.list_member().await?;
            let leader = section(&members, "leader")
                .and_then(|l| l["name"].as_str())
                .filter(|name| !name.is_empty())
                .map(str::to_owned);
            // A lagging master may still report a leader that has been killed.
            Ok(leader.filter(|name| self.member(name).is_ok_and(Member::was_started)))
        })
        .await
    }

    /// Returns the worker that a source is bound to, if any.
    pub async fn bound_worker(&self, source: &str) -> Result<Option<String>> {
        let members = self.list_member().await?;
        let workers =
            section(&members, "worker").and_then(|w| w["workers"].as_array()).cloned().unwrap_or_default();
        let serves =
            |w: &&Json| w["source"].as_str().is_some_and(|all| all.split(", ").any(|one| one == source));
        let bound = workers.iter().find(|w| serves(w) && w["stage"] == "bound");
        Ok(bound.and_then(|w| w["name"].as_str()).map(str::to_owned))
    }

    /// Waits until there is a leader that reports every running master as alive and every running worker as
    /// online. Fails at once if a member has already exited unexpectedly.
    pub async fn wait_ready(&mut self) -> Result<()> {
        for member in &mut self.members {
            if let Some(status) = member.exit_status()? {
                bail!("member {} exited unexpectedly: {status}", member.name());
            }
        }
        let running_names = |masters: bool| -> Vec<&str> {
            let running = self.members.iter().filter(|m| m.is_master() == masters && m.was_started());
            running.map(Member::name).collect()
        };
        let (masters, workers) = (running_names(true), running_names(false));
        wait_until_value(READY_TIMEOUT, "a leader and every worker", || async {
            let members = self.list_member().await?;
            let has_leader = section(&members, "leader")
                .is_some_and(|l| l["name"].as_str().is_some_and(|n| !n.is_empty()));
            let alive = section(&members, "master").and_then(|m| m["masters"].as_array());
            let alive =
                |name: &&str| alive.into_iter().flatten().any(|m| m["name"] == *name && m["alive"] == true);
            let listed = section(&members, "worker").and_then(|w| w["workers"].as_array());
            let online = |name: &&str| {
                let mut of_name = listed.into_iter().flatten().filter(|w| w["name"] == *name);
                of_name.any(|w| w["stage"] == "free" || w["stage"] == "bound")
            };
            let ready = has_leader && masters.iter().all(alive) && workers.iter().all(online);
            anyhow::ensure!(ready, "not all members are ready: {members}");
            Ok(Some(()))
        })
        .await
    }

    /// Returns the last log lines of every member, for use in an error message.
    pub fn log_tails(&self) -> String {
        self.members.iter().map(|m| format!("--- {}\n{}\n", m.name(), m.log_tail(15))).collect()
    }

    /// Returns `outcome`. If it is an error, keeps the scratch directory and adds the members' last log lines.
    pub fn attach_logs<T>(&self, outcome: Result<T>) -> Result<T> {
        outcome
            .inspect_err(|_| self.keep())
            .with_context(|| format!("logs in {}\n{}", self.dir().display(), self.log_tails()))
    }

    /// Returns the `--ssl-*` arguments that select the certificate `name`, or no arguments if the cluster
    /// does not use TLS.
    pub fn tls_args(&self, name: &str) -> Vec<String> {
        let dir = self.options.certificates.as_ref().map(|dir| dir.display());
        let words = dir.map(|dir| {
            [
                format!("--ssl-ca={dir}/ca.pem"),
                format!("--ssl-cert={dir}/{name}.pem"),
                format!("--ssl-key={dir}/{name}.key"),
            ]
        });
        words.into_iter().flatten().collect()
    }

    fn setup(&self) -> member::MemberSettings {
        member::MemberSettings {
            bin_dir: self.bin_dir.clone(),
            dir: self.scratch.path().to_owned(),
            env: self.options.env.clone(),
            network: self.options.network.clone(),
            sync_delay: self.options.sync_delay,
            is_spare: false,
        }
    }

    /// Adds a worker to the list of members without starting it.
    fn push_worker(&mut self, name: &str, args: &[String]) {
        let mut all = vec![format!("--join={}", self.master_addrs())];
        all.extend(self.options.worker_args.iter().chain(args).cloned());
        all.extend(self.tls_args("node"));
        let workers = self.members.iter().filter(|m| !m.is_master()).count();
        let ports = self.options.worker_ports.get(workers).copied();
        let ports = ports.unwrap_or_else(|| {
            let port = free_port();
            (port, port)
        });
        let member = Member::worker(&self.setup(), name, ports, &all);
        self.members.push(member);
    }
}

/// Returns one section (`leader`, `master` or `worker`) of the output of `list-member`.
fn section<'a>(members: &'a Json, name: &str) -> Option<&'a Json> {
    members["members"].as_array()?.iter().find_map(|m| m.get(name))
}

/// Returns the directory of the programs: `DM_BIN_DIR`, or the build directory that contains this test
/// executable.
pub fn bin_dir() -> Result<PathBuf> {
    if let Some(dir) = std::env::var_os("DM_BIN_DIR") {
        return Ok(dir.into());
    }
    let exe = std::env::current_exe()?;
    // The executable is target/debug/NAME, or a test program below target/debug/build.
    for dir in exe.ancestors().skip(1) {
        if dir.join("dm-master").is_file() && dir.join("dm-worker").is_file() && dir.join("dmctl").is_file() {
            return Ok(dir.to_owned());
        }
    }
    bail!(
        "cannot find dm-master, dm-worker and dmctl in the build directory of {}: run `cargo build \
         --workspace`",
        exe.display()
    )
}
