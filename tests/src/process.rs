//! Child processes that cannot outlive the test process.

use std::ffi::{OsStr, OsString};
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};

/// The variables that connect `dmctl` to a cluster. The demo and dm-chaos may run in a shell that is set up for production.
pub(crate) const CONNECTION_VARIABLES: [&str; 7] = [
    "DM_PROFILE",
    "DM_MASTER_ADDR",
    "DM_DATA_DIR",
    "DM_SSL_CA",
    "DM_SSL_CERT",
    "DM_SSL_KEY",
    "DM_JOIN_TOKEN_PATH",
];

/// How long the kernel may take to start a process, or to terminate it after SIGKILL.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the path of a program of the calling test's crate: the copy in `DM_BIN_DIR`
/// if that is set, or else the program that cargo built with the test.
#[macro_export]
macro_rules! program_path {
    ($name:literal) => {
        match std::env::var_os("DM_BIN_DIR") {
            Some(dir) => std::path::PathBuf::from(dir).join($name),
            None => env!(concat!("CARGO_BIN_EXE_", $name)).into(),
        }
    };
}

/// A reusable command: a program with its arguments, environment and output file.
#[derive(Debug, Clone)]
pub struct Program {
    program: PathBuf,
    args: Vec<OsString>,
    env: Vec<(OsString, OsString)>,
    output: Option<PathBuf>,
}

impl Program {
    /// Creates a command for a program, given by path or by name.
    pub fn new(program: impl Into<PathBuf>) -> Self {
        Self { program: program.into(), args: Vec::new(), env: Vec::new(), output: None }
    }

    /// Adds an argument.
    #[must_use]
    pub fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        self.args.push(arg.as_ref().to_owned());
        self
    }

    /// Adds arguments.
    #[must_use]
    pub fn args<S: AsRef<OsStr>>(mut self, args: impl IntoIterator<Item = S>) -> Self {
        self.args.extend(args.into_iter().map(|a| a.as_ref().to_owned()));
        self
    }

    /// Inserts arguments before the existing arguments.
    #[must_use]
    pub fn prepend_args<S: AsRef<OsStr>>(mut self, args: impl IntoIterator<Item = S>) -> Self {
        self.args.splice(0..0, args.into_iter().map(|a| a.as_ref().to_owned()));
        self
    }

    /// Wraps the command in another program, so that it runs as `wrapper ARGS... PROGRAM ...`.
    #[must_use]
    pub fn wrapped_in<S: AsRef<OsStr>>(mut self, wrapper: &str, args: impl IntoIterator<Item = S>) -> Self {
        let program = std::mem::replace(&mut self.program, wrapper.into());
        self.prepend_args([program]).prepend_args(args)
    }

    /// Removes the arguments that start with `prefix`.
    #[must_use]
    pub fn without_args(mut self, prefix: &str) -> Self {
        self.args.retain(|arg| !arg.to_string_lossy().starts_with(prefix));
        self
    }

    /// Sets an environment variable.
    #[must_use]
    pub fn env(mut self, name: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.env.push((name.as_ref().to_owned(), value.as_ref().to_owned()));
        self
    }

    /// Appends standard output and standard error to this file instead of discarding them.
    #[must_use]
    pub fn output_to(mut self, file: impl Into<PathBuf>) -> Self {
        self.output = Some(file.into());
        self
    }

    /// Starts the program as a child process, which the kernel kills when this process dies for any reason.
    pub fn start(&self) -> Result<ChildProcess> {
        // `setpriv` execs the program, so its pid is the program's; the parent-death signal is set without any
        // unsafe code of ours.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]).arg(&self.program).args(&self.args);
        // A pass of the background verification would otherwise begin at some point of any test that is slow enough.
        command.env(crate::BACKGROUND_REST, "86400000");
        for variable in CONNECTION_VARIABLES {
            command.env_remove(variable);
        }
        command.envs(self.env.iter().map(|(k, v)| (k, v))).stdin(Stdio::null());
        match &self.output {
            Some(file) => {
                let out = OpenOptions::new().create(true).append(true).open(file);
                let out = out.with_context(|| format!("cannot open {}", file.display()))?;
                let err = out.try_clone().with_context(|| format!("cannot open {}", file.display()))?;
                command.stdout(out).stderr(err);
            }
            None => {
                command.stdout(Stdio::null()).stderr(Stdio::null());
            }
        }
        let child = spawn(command).with_context(|| format!("cannot start {}", self.program.display()))?;
        Ok(ChildProcess { child, name: self.program.display().to_string(), ended: None })
    }
}

/// A command to spawn, and the channel for the result.
type SpawnRequest = (Command, mpsc::Sender<std::io::Result<Child>>);

/// Spawns from one thread that lives as long as the process: the kernel sends the parent-death signal when the
/// *thread* that forked ends, and the threads of tests and of runtimes come and go.
fn spawn(command: Command) -> Result<Child> {
    static SPAWNER: OnceLock<Mutex<mpsc::Sender<SpawnRequest>>> = OnceLock::new();
    let spawner = SPAWNER.get_or_init(|| {
        let (requests, inbox) = mpsc::channel::<SpawnRequest>();
        std::thread::spawn(move || {
            for (mut command, reply) in inbox {
                if let Err(mpsc::SendError(Ok(mut orphan))) = reply.send(command.spawn()) {
                    drop(orphan.kill());
                }
            }
        });
        Mutex::new(requests)
    });
    let (reply, response) = mpsc::channel();
    let requests = spawner.lock();
    requests
        .send((command, reply))
        .map_err(|_| anyhow!("the thread that spawns child processes has exited"))?;
    drop(requests);
    Ok(response.recv_timeout(PROCESS_TIMEOUT).context("timed out spawning the child process")??)
}

/// A child process; killed with SIGKILL and reaped when dropped.
#[derive(Debug)]
pub struct ChildProcess {
    child: Child,
    name: String,
    ended: Option<ExitStatus>,
}

impl ChildProcess {
    /// Returns the process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status, or `None` if the process is still running.
    pub fn try_wait(&mut self) -> Result<Option<ExitStatus>> {
        if self.ended.is_none() {
            self.ended = self.child.try_wait()?;
        }
        Ok(self.ended)
    }

    /// Sends a signal. Fails if the process has been reaped.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        if self.ended.is_some() {
            bail!("cannot signal {}: the process has exited", self.name);
        }
        let raw = i32::try_from(self.child.id())?;
        let pid = Pid::from_raw(raw).context("a child with pid 0")?;
        kill_process(pid, signal).with_context(|| format!("cannot signal {} (pid {raw})", self.name))
    }

    /// Sends SIGKILL and waits until the process has exited.
    pub fn kill9(&mut self) -> Result<()> {
        if self.ended.is_none() {
            self.child.kill().with_context(|| format!("cannot kill {}", self.name))?;
            let end = Instant::now() + PROCESS_TIMEOUT;
            while self.try_wait()?.is_none() {
                if Instant::now() >= end {
                    bail!(
                        "{} (pid {}) is still running {PROCESS_TIMEOUT:?} after SIGKILL",
                        self.name,
                        self.pid()
                    );
                }
                std::thread::sleep(Duration::from_millis(1));
            }
        }
        Ok(())
    }

    /// Sends SIGTERM and returns the exit status. If the process does not exit within `timeout`, kills it and
    /// fails.
    pub async fn stop(&mut self, timeout: Duration) -> Result<ExitStatus> {
        if let Some(status) = self.try_wait()? {
            return Ok(status);
        }
        self.signal(Signal::TERM)?;
        match self.wait_for_exit(timeout).await {
            Ok(status) => Ok(status),
            Err(e) => {
                self.kill9()?;
                Err(e.context("after SIGTERM"))
            }
        }
    }

    /// Waits until the process exits by itself, for at most `timeout`.
    pub async fn wait_for_exit(&mut self, timeout: Duration) -> Result<ExitStatus> {
        let end = Instant::now() + timeout;
        loop {
            if let Some(status) = self.try_wait()? {
                return Ok(status);
            }
            if Instant::now() >= end {
                bail!("{} (pid {}) did not exit within {timeout:?}", self.name, self.pid());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Sends SIGSTOP and waits until every thread has stopped, so that the process writes nothing afterwards.
    pub fn freeze(&self) -> Result<()> {
        self.signal(Signal::STOP)?;
        let end = Instant::now() + Duration::from_secs(10);
        while !all_threads_stopped(self.pid())? {
            if Instant::now() >= end {
                bail!("{} (pid {}) has not stopped 10 s after SIGSTOP", self.name, self.pid());
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Resumes the suspended process with SIGCONT.
    pub fn thaw(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        if let Err(e) = self.kill9() {
            eprintln!("{e:#}");
        }
    }
}

/// Returns whether every thread of a process is stopped or dead, according to `/proc/PID/task/*/stat`.
fn all_threads_stopped(pid: u32) -> Result<bool> {
    for task in fs::read_dir(Path::new("/proc").join(pid.to_string()).join("task"))? {
        let stat = match fs::read_to_string(task?.path().join("stat")) {
            Ok(stat) => stat,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => continue,
            Err(e) => return Err(e.into()),
        };
        // The name in parentheses may hold anything; the state follows the last parenthesis.
        let state = stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
        if !matches!(state, Some('T' | 't' | 'Z' | 'X')) {
            return Ok(false);
        }
    }
    Ok(true)
}
