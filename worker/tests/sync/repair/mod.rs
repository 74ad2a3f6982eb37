//! Healing, and the operator's commands and advice for a failed task.

mod barrier_operators;
pub mod healing;
pub mod operators;
mod owned_tables;
mod reload_advice;
mod xa_operators;
