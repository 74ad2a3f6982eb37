//! `dmctl diff`: starts and stops the diff of a task, and returns its result. The workers compare the rows.

mod acknowledge;
mod details;
mod get;
mod merge;
mod operate;
mod repaired_rows;
mod selection;
mod workers;

pub(super) use get::{get, get_sql};
pub(super) use operate::operate;
pub(super) use repaired_rows::get_repaired_rows;
pub(crate) use selection::normalise_tables;
pub(crate) use workers::check_diff_workers;
