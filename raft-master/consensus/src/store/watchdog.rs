//! Times writes to the log. A member whose disk hangs must exit, so that another member can become the
//! leader.
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use crate::{FatalError, fatal::FatalFlag};

/// Times the write in progress, if any. Clones share the timer.
#[derive(Debug, Clone)]
pub struct WriteTimer {
    base: Instant,
    /// Start of the write in milliseconds after `base`, plus one. Zero while nothing is being written.
    since: Arc<AtomicU64>,
}

impl Default for WriteTimer {
    fn default() -> Self {
        Self { base: Instant::now(), since: Arc::default() }
    }
}

impl WriteTimer {
    /// Runs `write` with the timer running.
    pub fn time<R>(&self, write: impl FnOnce() -> R) -> R {
        let now = u64::try_from(self.base.elapsed().as_millis()).unwrap_or(u64::MAX - 1);
        self.since.store(now + 1, Ordering::Release);
        let result = write();
        self.since.store(0, Ordering::Release);
        result
    }

    /// Returns how long the current write has been running, or zero if there is none.
    pub fn pending(&self) -> Duration {
        match self.since.load(Ordering::Acquire) {
            0 => Duration::ZERO,
            since => self.base.elapsed().saturating_sub(Duration::from_millis(since - 1)),
        }
    }
}

/// Time that a process gets to exit gracefully after a fatal error.
const FORCE_EXIT_DELAY: Duration = Duration::from_secs(5);

/// A thread that terminates the process when a write to the log hangs. It is not an async task, because the
/// disk may block the runtime's threads. It does not log, because the log file may be on the same disk.
#[derive(Debug)]
pub(crate) struct Watchdog {
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Watchdog {
    /// Starts the thread. It raises a fatal error once a write has been pending for longer than `timeout`,
    /// and calls `force_exit` with the exit code if it is still running a few seconds after any fatal error.
    pub(crate) fn start(
        write_timers: Vec<WriteTimer>,
        timeout: Duration,
        fatal_flag: FatalFlag,
        force_exit: Option<fn(u8)>,
    ) -> io::Result<Self> {
        let (stop, stopped) = mpsc::channel::<()>();
        let tick = (timeout / 10).clamp(Duration::from_millis(10), Duration::from_secs(1));
        let watch = move || {
            let mut fatal_since: Option<Instant> = None;
            while let Err(mpsc::RecvTimeoutError::Timeout) = stopped.recv_timeout(tick) {
                if let Some(fatal) = fatal_flag.get() {
                    if fatal_since.get_or_insert_with(Instant::now).elapsed() < FORCE_EXIT_DELAY {
                        continue;
                    }
                    if let Some(end) = force_exit {
                        end(fatal.exit_code());
                    }
                    return;
                }

                if let Some(pending) =
                    write_timers.iter().map(WriteTimer::pending).find(|pending| *pending > timeout)
                {
                    fatal_flag.raise(FatalError::Storage(format!(
                        "a write to the log has been hanging for {} ms, longer than the timeout of {} ms; \
                         check the disk of the data directory",
                        pending.as_millis(),
                        timeout.as_millis()
                    )));
                }
            }
        };

        let thread = std::thread::Builder::new().name("raft-watchdog".into()).spawn(watch)?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // An error only means that the thread has already exited.
        self.stop.send(()).ok();
        if let Some(thread) = self.thread.take() {
            thread.join().ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hanging_write_is_fatal_and_a_quick_one_is_not() {
        let fatal_flag = FatalFlag::new();
        let timer = WriteTimer::default();
        let watchdog =
            Watchdog::start(vec![timer.clone()], Duration::from_millis(100), fatal_flag.clone(), None)
                .unwrap();
        timer.time(|| ());
        assert_eq!(timer.pending(), Duration::ZERO);
        assert_eq!(fatal_flag.get(), None);
        let deadline = Instant::now() + Duration::from_secs(20);
        timer.time(|| {
            while fatal_flag.get().is_none() && Instant::now() < deadline {
                std::thread::yield_now();
            }
        });
        assert!(matches!(fatal_flag.get(), Some(FatalError::Storage(_))));
        drop(watchdog);
    }

    static ENDED_WITH: AtomicU64 = AtomicU64::new(0);

    #[test]
    fn a_process_that_does_not_exit_is_terminated() {
        fn end(code: u8) {
            ENDED_WITH.store(code.into(), Ordering::Release);
        }
        let fatal_flag = FatalFlag::new();
        let timeout = Duration::from_secs(60);
        // A process that shuts down in time after a fatal error is not terminated.
        fatal_flag.raise(FatalError::Refused("x".into()));
        drop(Watchdog::start(Vec::new(), timeout, fatal_flag.clone(), Some(end)).unwrap());
        assert_eq!(ENDED_WITH.load(Ordering::Acquire), 0);
        let watchdog = Watchdog::start(Vec::new(), timeout, fatal_flag, Some(end)).unwrap();
        let started = Instant::now();
        while ENDED_WITH.load(Ordering::Acquire) == 0 && started.elapsed() < Duration::from_secs(30) {
            std::thread::sleep(Duration::from_millis(10));
        }
        assert_eq!(ENDED_WITH.load(Ordering::Acquire), 78, "with the code of the error");
        assert!(started.elapsed() >= FORCE_EXIT_DELAY);
        drop(watchdog);
    }
}
