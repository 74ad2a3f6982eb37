//! What dm-master, dm-worker and dmctl have in common as processes: the log, the metrics, and the signals that end them.
mod line;
mod log;
pub mod metrics;
mod process_metrics;
mod rotating_file;
mod signals;

pub use log::start_log;
pub use signals::{Signals, stop_on_signal};
