//! Measures writes to the log. A member whose disk hangs must end, so that another one can lead.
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

/// Measures the write that is going on, if there is one. Clones share it.
#[derive(Debug, Clone)]
pub struct WriteTimer {
    base: Instant,
    /// Milliseconds after `base`, plus one; zero while nothing is being written.
    since: Arc<AtomicU64>,
}

impl Default for WriteTimer {
    fn default() -> Self {
        Self { base: Instant::now(), since: Arc::default() }
    }
}

impl WriteTimer {
    /// Runs `write` and measures it meanwhile.
    pub fn time<R>(&self, write: impl FnOnce() -> R) -> R {
        let now = u64::try_from(self.base.elapsed().as_millis()).unwrap_or(u64::MAX - 1);
        self.since.store(now + 1, Ordering::Release);
        let result = write();
        self.since.store(0, Ordering::Release);
        result
    }

    /// For how long the current write has been going on.
    pub fn pending(&self) -> Duration {
        match self.since.load(Ordering::Acquire) {
            0 => Duration::ZERO,
            since => self.base.elapsed().saturating_sub(Duration::from_millis(since - 1)),
        }
    }
}

/// Time that a process has to end by itself after a fatal error.
const LAST_RESORT_AFTER: Duration = Duration::from_secs(5);

/// A thread that ends the process when a write to the log hangs. It is no task, because the disk may block the runtime's threads, and it
/// writes no log lines, because the log file may be on that disk.
#[derive(Debug)]
pub struct Watchdog {
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Watchdog {
    /// Raises a fatal error once one of `write_timers` has been pending for longer than `bound`. Calls `last_resort` with
    /// the exit code when the watchdog still runs a while after any fatal error.
    pub fn start(
        write_timers: Vec<WriteTimer>,
        bound: Duration,
        fatal_flag: FatalFlag,
        last_resort: Option<fn(u8)>,
    ) -> io::Result<Self> {
        let (stop, stopped) = mpsc::channel::<()>();
        let tick = (bound / 10).clamp(Duration::from_millis(10), Duration::from_secs(1));
        let watch = move || {
            let mut since: Option<Instant> = None;
            while let Err(mpsc::RecvTimeoutError::Timeout) = stopped.recv_timeout(tick) {
                if let Some(fatal) = fatal_flag.get() {
                    if since.get_or_insert_with(Instant::now).elapsed() < LAST_RESORT_AFTER {
                        continue;
                    }
                    if let Some(end) = last_resort {
                        end(fatal.exit_code());
                    }
                    return;
                }
                if let Some(pending) =
                    write_timers.iter().map(WriteTimer::pending).find(|pending| *pending > bound)
                {
                    fatal_flag.raise(FatalError::Storage(format!(
                        "a write to the log has been hanging for {} ms, longer than the bound of {} ms; \
                         check the disk of the data directory",
                        pending.as_millis(),
                        bound.as_millis()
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
        // An error only says that the thread has ended by itself.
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
        let dog = Watchdog::start(vec![timer.clone()], Duration::from_millis(100), fatal_flag.clone(), None)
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
        drop(dog);
    }

    static ENDED_WITH: AtomicU64 = AtomicU64::new(0);

    #[test]
    fn a_process_that_does_not_end_by_itself_is_ended() {
        fn end(code: u8) {
            ENDED_WITH.store(code.into(), Ordering::Release);
        }
        let fatal_flag = FatalFlag::new();
        let bound = Duration::from_secs(60);
        // One that ends in order in time, although it must end.
        fatal_flag.raise(FatalError::Refused("x".into()));
        drop(Watchdog::start(Vec::new(), bound, fatal_flag.clone(), Some(end)).unwrap());
        assert_eq!(ENDED_WITH.load(Ordering::Acquire), 0);
        let dog = Watchdog::start(Vec::new(), bound, fatal_flag, Some(end)).unwrap();
        let begun = Instant::now();
        while ENDED_WITH.load(Ordering::Acquire) == 0 && begun.elapsed() < Duration::from_secs(30) {
            std::thread::sleep(Duration::from_millis(10));
        }
        assert_eq!(ENDED_WITH.load(Ordering::Acquire), 78, "with the code of the error");
        assert!(begun.elapsed() >= LAST_RESORT_AFTER);
        drop(dog);
    }
}
