//! The cluster as a person wants to see it: what is wanted beside what is observed, and what needs attention.

mod findings;
mod locks;
mod members;
mod remedy;
mod subtasks;
mod whole;

pub use whole::of;
