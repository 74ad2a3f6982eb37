//! `change-password`, and what other commands need to know about it.

mod advice;
pub(super) mod change_password;
mod earlier_workers;
mod plan;
mod subject;

pub(super) use advice::{advise_password_change, stale_copies_warning};
