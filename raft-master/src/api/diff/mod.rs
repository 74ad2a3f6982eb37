//! `dmctl diff`: starts and stops the diff of a task, and returns its result. The workers compare the rows.

mod acknowledge;
mod details;
mod get;
mod merge;
mod operate;
mod repaired_rows;
mod selection;
mod workers;

pub use get::{get, get_sql};
pub use operate::operate;
pub use repaired_rows::get_repaired_rows;
pub use selection::normalise_tables;
pub use workers::check_diff_workers;
