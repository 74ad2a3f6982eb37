//! Process startup and shutdown: arguments, registration with the masters and signals.
mod app;
mod args;
mod driver_memory;
mod registration;

pub use app::{LAST_RESORT, run, run_on};
pub use args::Args;
pub use driver_memory::bound_driver_memory;
