//! The background task that fills [`crate::history`] on every master.

mod moves;
mod recorder;

pub(crate) use recorder::maintain_history;
