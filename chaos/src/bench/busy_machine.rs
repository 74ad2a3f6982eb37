//! The conditions of an overloaded machine.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// The fsync latency of a shared hard disk.
pub(super) const SLOW_SYNC: Duration = Duration::from_millis(25);

/// Four threads per core that spin until this value is dropped.
pub(super) struct BusyThreads(Arc<AtomicBool>);

impl BusyThreads {
    pub(super) fn start() -> Self {
        let running = Arc::new(AtomicBool::new(true));
        for _ in 0..4 * std::thread::available_parallelism().map_or(1, usize::from) {
            let running = running.clone();
            std::thread::spawn(move || {
                while running.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        Self(running)
    }
}

impl Drop for BusyThreads {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}
