//! Process startup and shutdown: arguments, registration with the masters and signals.
mod app;
mod args;
mod driver_memory;
mod registration;

pub use app::{SHUTDOWN_TIMEOUT, run, run_on};
pub use args::Args;
pub use driver_memory::limit_driver_memory;
