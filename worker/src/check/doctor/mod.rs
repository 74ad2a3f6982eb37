//! `dmctl doctor` at the databases: what will hurt tasks that have started. Nothing is changed anywhere.
mod findings;
mod hazards;
mod retention;
mod server;
mod source;
mod tables;
mod target;
mod whole;

pub use whole::run;
