//! Healing, and the operator's commands and advice for a failed task.

mod barrier_operators;
pub(crate) mod healing;
pub(crate) mod operators;
mod owned_tables;
mod reload_advice;
mod xa_operators;
