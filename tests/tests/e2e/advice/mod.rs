//! Provokes common incidents, runs the advice exactly as it is printed, and checks that the task continues.

mod errors;
mod findings;
mod locks;
mod migration;
