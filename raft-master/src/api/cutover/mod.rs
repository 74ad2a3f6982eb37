//! `dmctl cutover`.

mod checklist;
mod cleanup;
mod get;
mod operate;
mod workers;

pub use get::get;
pub use operate::operate;
pub use workers::{check_objects_supported, check_versions, preview_switch};
