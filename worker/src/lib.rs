//! Worker of the migration cluster: runs the subtasks of the sources that a leader binds to it.

mod advice;
mod binding;
mod locks;
mod relay;
mod runtime;
mod server;
mod subtask;

pub use runtime::{Args, main, run_on};
