//! The overview of the cluster for the web page and the terminal: the desired and observed state, and the
//! findings.

mod findings;
mod locks;
mod members;
mod remedy;
mod subtasks;
mod whole;

pub use whole::of;
