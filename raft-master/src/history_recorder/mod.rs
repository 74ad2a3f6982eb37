//! The background task that fills [`crate::history`] on every master.

mod keeper;
mod moves;

pub use keeper::keep;
