//! Process startup and shutdown: arguments, registration with the masters and signals.
mod app;
mod args;
mod driver_memory;
mod handover;
mod program;
mod registration;

pub use app::run_on;
pub use args::Args;
pub use program::main;
