//! The database checks of `dmctl doctor`, which find risks to running tasks. All checks are read-only.
mod findings;
mod hazards;
pub(crate) mod retention;
mod runner;
mod server;
mod source;
mod tables;
mod target;

pub use runner::run_doctor;
