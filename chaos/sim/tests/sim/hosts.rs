//! Simulated hosts. Each runs one process with its own runtime and clocks, and one thread steps them in turn.
use std::{future::Future, time::Duration};

use tokio::runtime::{Builder, Runtime};

use crate::{machine, net};

/// The simulated time that passes in one step.
pub const STEP: Duration = Duration::from_millis(2);
const NANOS_PER_SECOND: u64 = 1_000_000_000;
/// The initial offset of every wall clock, in seconds since 1970.
const START_UNIX_SECONDS: u64 = 1_800_000_000;

/// One host.
pub struct Host {
    pub name: String,
    process: Option<Runtime>,
    monotonic: u64,
    /// Wall clock minus monotonic clock, in nanoseconds.
    offset: i64,
    /// The speed of the host's clocks, in percent of real time.
    pub rate: u64,
    /// Whether the process is stopped, as by SIGSTOP. The clocks keep running.
    pub frozen: bool,
    frozen_nanos: u64,
}

impl Host {
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            process: None,
            monotonic: 1000 * NANOS_PER_SECOND,
            offset: (START_UNIX_SECONDS * NANOS_PER_SECOND) as i64,
            rate: 100,
            frozen: false,
            frozen_nanos: 0,
        }
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Makes this host the current one for the simulated clocks and network.
    fn enter(&self, silent: bool) {
        machine::set_clock(self.monotonic, self.monotonic.saturating_add_signed(self.offset));
        net::set_current_host(&self.name, silent);
    }

    /// Starts a process.
    pub fn start(&mut self, main: impl Future<Output = ()> + Send + 'static) {
        self.enter(false);
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.spawn(main);
        self.frozen = false;
        self.frozen_nanos = 0;
        self.process = Some(runtime);
    }

    /// Runs a further task in the process.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.enter(false);
        self.process.as_ref().expect("a running process").spawn(task);
    }

    /// Kills the process. `silent` simulates a power failure, in which its connections are not closed.
    pub fn kill(&mut self, silent: bool) {
        self.enter(silent);
        if let Some(runtime) = self.process.take() {
            drop(runtime);
        }
        net::set_current_host("", false);
    }

    /// Moves the host's wall clock by `seconds`.
    pub fn jump_clock(&mut self, seconds: i64) {
        self.offset += seconds * NANOS_PER_SECOND as i64;
    }

    /// Advances the host's clocks by one step, and runs its process unless it is frozen.
    pub fn step(&mut self) {
        let passing = STEP * u32::try_from(self.rate).unwrap() / 100;
        let nanos = u64::try_from(passing.as_nanos()).unwrap();
        if self.frozen {
            self.monotonic += nanos;
            self.frozen_nanos += nanos;
            return;
        }
        self.enter(false);
        let owed = std::mem::take(&mut self.frozen_nanos);
        if let Some(runtime) = &self.process {
            runtime.block_on(async {
                if owed > 0 {
                    // After a freeze, all overdue timers fire at once.
                    tokio::time::advance(Duration::from_nanos(owed)).await;
                }
                tokio::time::sleep(passing).await;
            });
        }
        self.monotonic += nanos;
    }
}
