#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod announce;
mod environment;
mod log;
mod log_format;
mod log_redaction;
mod manual;
pub mod metrics;
pub mod notify;
mod open_files;
mod parent;
#[cfg(target_os = "linux")]
mod process_metrics;
mod rotating_file;
mod signals;

pub use announce::{Port, Protection, log_data_dir, warn_of_empty_data_dir};
pub use environment::ensure_environment;
pub use log::start_log;
pub use manual::Manual;
pub use open_files::raise_open_files_limit;
pub use parent::{PARENT_PID_VARIABLE, exit_with_parent};
pub use signals::{Signals, stop_on_signal};
