//! The overview of the cluster for the web page and the terminal: the desired and observed state, and the
//! findings.

mod cluster;
mod findings;
mod locks;
mod members;
mod remedy;
mod subtasks;

pub use cluster::build_overview;
