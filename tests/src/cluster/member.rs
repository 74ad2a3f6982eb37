//! One process of a cluster.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::{ChildProcess, Network, Program, wait_until_value};

/// How long a graceful shutdown may take.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// The settings that all members of a cluster share.
pub(super) struct MemberSettings {
    pub bin_dir: PathBuf,
    pub dir: PathBuf,
    pub env: Vec<(String, String)>,
    /// Masters run in the namespaces of this network, and workers use its host address.
    pub network: Option<Arc<Network>>,
    pub sync_delay: Option<Duration>,
    /// Whether a master runs on the host, even if there is a network.
    pub is_spare: bool,
}

impl MemberSettings {
    /// Returns the command prefix that delays a member's disk syncs, which is empty without `sync_delay`.
    fn sync_delay_command(&self) -> Vec<OsString> {
        let Some(delay) = self.sync_delay else { return Vec::new() };
        // With -D the member keeps the process id, and strace exits when the member does.
        let strace =
            "strace -D -f -qq --seccomp-bpf -o /dev/null -e trace=fsync,fdatasync -e inject=fsync,fdatasync";
        format!("{strace}:delay_exit={}", delay.as_micros()).split(' ').map(OsString::from).collect()
    }

    /// Returns the IP address of a master.
    pub(super) fn master_host(&self, name: &str) -> Result<Ipv4Addr> {
        if self.is_spare {
            return Ok(self.worker_host());
        }
        self.network.as_ref().map_or(Ok(Ipv4Addr::LOCALHOST), |network| network.address(name))
    }

    /// Returns the IP address on which workers listen.
    pub(super) fn worker_host(&self) -> Ipv4Addr {
        self.network.as_ref().map_or(Ipv4Addr::LOCALHOST, |network| network.host())
    }
}

/// A `dm-master` or a `dm-worker`, running or not.
#[derive(Debug)]
pub struct Member {
    name: String,
    master: bool,
    addr: SocketAddrV4,
    peer_port: u16,
    data_dir: PathBuf,
    program: Program,
    log: PathBuf,
    output: PathBuf,
    process: Option<ChildProcess>,
}

impl Member {
    /// Prepares the command line of a master without starting it.
    pub(super) fn master(
        setup: &MemberSettings,
        name: &str,
        (port, peer_port): (u16, u16),
        args: &[String],
    ) -> Result<Self> {
        let host = setup.master_host(name)?;
        let own = [
            format!("--master-addr={host}:{port}"),
            format!("--advertise-addr={host}:{port}"),
            format!("--peer-urls=http://{host}:{peer_port}"),
            format!("--advertise-peer-urls=http://{host}:{peer_port}"),
        ];
        let mut enter = match &setup.network {
            Some(network) if !setup.is_spare => network.enter(name)?,
            _ => Vec::new(),
        };
        enter.extend(setup.sync_delay_command());
        let addr = SocketAddrV4::new(host, port);
        let member = Self::new(setup, (enter, "dm-master"), name, addr, &[&own, args].concat());
        Ok(Self { peer_port, ..member })
    }

    /// Prepares the command line of a worker without starting it.
    pub(super) fn worker(
        setup: &MemberSettings,
        name: &str,
        (port, advertised): (u16, u16),
        args: &[String],
    ) -> Self {
        let host = setup.worker_host();
        let own = [format!("--worker-addr={host}:{port}"), format!("--advertise-addr={host}:{advertised}")];
        let addr = SocketAddrV4::new(host, port);
        let member =
            Self::new(setup, (setup.sync_delay_command(), "dm-worker"), name, addr, &[&own, args].concat());
        Self { peer_port: advertised, ..member }
    }

    fn new(
        setup: &MemberSettings,
        (enter, program): (Vec<OsString>, &str),
        name: &str,
        addr: SocketAddrV4,
        args: &[String],
    ) -> Self {
        let log = setup.dir.join(format!("{name}.log"));
        let output = setup.dir.join(format!("{name}.out"));
        let mut words = enter.into_iter().chain([setup.bin_dir.join(program).into()]);
        let mut command = Program::new(words.next().unwrap_or_default())
            .args(words)
            .arg(format!("--name={name}"))
            .arg(format!("--data-dir={}", setup.dir.join(name).display()))
            .arg(format!("--log-file={}", log.display()))
            .args(args)
            .output_to(&output);
        for (key, value) in &setup.env {
            command = command.env(key, value);
        }
        let master = program == "dm-master";
        Self {
            name: name.to_owned(),
            master,
            addr,
            peer_port: 0,
            data_dir: setup.dir.join(name),
            program: command,
            log,
            output,
            process: None,
        }
    }

    /// Returns the member's name, such as `m1` or `w2`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns true for a master and false for a worker.
    pub fn is_master(&self) -> bool {
        self.master
    }

    /// Returns the `host:port` on which the member serves clients, forwarded requests and metrics.
    pub fn addr(&self) -> String {
        self.addr.to_string()
    }

    /// Returns the address at which the leader connects to the member.
    pub fn peer_addr(&self) -> SocketAddrV4 {
        SocketAddrV4::new(*self.addr.ip(), self.peer_port)
    }

    /// Returns the path of the member's data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Sets a flag such as `--join` for the member's next start.
    pub fn set_flag(&mut self, flag: &str, value: impl std::fmt::Display) {
        self.program = self.program.clone().without_args(&format!("{flag}=")).arg(format!("{flag}={value}"));
    }

    /// Fetches `/status`.
    pub async fn status(&self) -> Result<serde_json::Value> {
        Ok(crate::call_http(&self.addr(), "GET", "/status", &serde_json::Value::Null).await?.1)
    }

    /// Returns the HTTP status of a route such as `/health`.
    pub async fn http_status(&self, path: &str) -> Result<u16> {
        Ok(crate::send_http(&self.addr(), "GET", path, "Host: it", &serde_json::Value::Null).await?.0)
    }

    /// Fetches `/metrics` and returns the sum of the samples of metric `name` whose labels contain the text
    /// `label`.
    pub async fn metric(&self, name: &str, label: &str) -> Result<f64> {
        let mut stream = TcpStream::connect(self.addr()).await?;
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: it\r\nConnection: close\r\n\r\n").await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        let is_selected = |line: &str| {
            line.strip_prefix(name).is_some_and(|l| l.starts_with(['{', ' ']) && l.contains(label))
        };
        let samples = text.lines().filter(|l| is_selected(l));
        Ok(samples.filter_map(|l| l.rsplit_once(' ')?.1.parse::<f64>().ok()).sum())
    }

    /// Returns the path of the member's log file.
    pub fn log(&self) -> PathBuf {
        self.log.clone()
    }

    /// Reads the member's entire log file.
    pub fn log_text(&self) -> Result<String> {
        let bytes = std::fs::read(&self.log)
            .with_context(|| format!("cannot read the log file of member {}", self.name))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Returns the last lines of the member's log followed by its console output.
    pub fn log_tail(&self, lines: usize) -> String {
        let mut text = self.log_text().unwrap_or_default();
        text += &std::fs::read_to_string(&self.output).unwrap_or_default();
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }

    /// Returns the process id. Fails if the member has been killed or stopped.
    pub fn pid(&self) -> Result<u32> {
        Ok(self.running()?.pid())
    }

    /// Returns whether the member was started and has not been killed or stopped since. It may have exited by
    /// itself.
    pub fn was_started(&self) -> bool {
        self.process.is_some()
    }

    /// Returns the exit status if the process exited by itself, or `None` if it is running or was stopped
    /// deliberately.
    pub fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        self.process.as_mut().map_or(Ok(None), ChildProcess::try_wait)
    }

    /// Sets an environment variable for the member's next start.
    pub fn set_env(&mut self, key: &str, value: &str) {
        self.program = self.program.clone().env(key, value);
    }

    /// Changes the command line for the member's next start.
    pub fn change_command(&mut self, change: impl FnOnce(Program) -> Program) {
        self.program = change(self.program.clone());
    }

    /// Replaces the bootstrap flags with `--join={masters}` for the next start. A master that is already a
    /// member ignores the flag.
    pub fn join(&mut self, masters: &str) {
        let others = self.program.clone().without_args("--initial-cluster=").without_args("--join=");
        self.program = others.arg(format!("--join={masters}"));
    }

    /// Runs `dm-master recover --force-new-cluster` on the directory or file `from` with this master's flags,
    /// and waits until it exits.
    pub async fn recover(&self, from: &Path) -> Result<()> {
        let program = self.program.clone().prepend_args(["recover", "--force-new-cluster"]);
        let mut recovery = program.arg(format!("--from={}", from.display())).start()?;
        let status = wait_until_value(STOP_TIMEOUT, "`dm-master recover` to exit", || {
            std::future::ready(recovery.try_wait())
        })
        .await?;
        ensure!(status.success(), "`dm-master recover` failed with {status}: {}", self.log_tail(20));
        Ok(())
    }

    /// Starts the process. Fails if it has already been started.
    pub fn start(&mut self) -> Result<()> {
        if self.process.is_some() {
            bail!("{} is already running", self.name);
        }
        self.process = Some(self.program.start()?);
        Ok(())
    }

    /// Kills the process with SIGKILL.
    pub fn kill9(&mut self) -> Result<()> {
        self.process.take().with_context(|| format!("{} is not running", self.name))?.kill9()
    }

    /// Sends SIGTERM and waits until the process exits. Fails unless the exit code is 0.
    pub async fn stop(&mut self) -> Result<()> {
        let mut process = self.process.take().with_context(|| format!("{} is not running", self.name))?;
        let status = process.stop(STOP_TIMEOUT).await?;
        if !status.success() {
            bail!("{} exited with {status} after SIGTERM", self.name);
        }
        Ok(())
    }

    /// Restarts the process with the same ports and data, killing it first if it is running.
    pub fn restart(&mut self) -> Result<()> {
        if let Some(mut process) = self.process.take() {
            process.kill9()?;
        }
        self.start()
    }

    /// Suspends the process with SIGSTOP.
    pub fn freeze(&self) -> Result<()> {
        self.running()?.freeze()
    }

    /// Resumes the suspended process with SIGCONT.
    pub fn thaw(&self) -> Result<()> {
        self.running()?.thaw()
    }

    fn running(&self) -> Result<&ChildProcess> {
        self.process.as_ref().with_context(|| format!("{} is not running", self.name))
    }
}
