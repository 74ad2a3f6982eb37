//! `dmctl diff`: starts and stops the diff of a task, and returns its result. The workers compare the rows.

mod details;
mod get;
mod merge;
mod operate;
mod selection;
mod workers;

pub use get::{get, get_sql};
pub use operate::operate;
pub use selection::normalise_tables;
pub use workers::check_diff_workers;
