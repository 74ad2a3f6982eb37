//! Provokes common incidents, runs the advice exactly as it is printed, and checks that the task continues.

mod commands;
mod errors;
mod findings;
mod locks;
