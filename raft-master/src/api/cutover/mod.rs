//! `dmctl cutover`.

mod checklist;
mod cleanup;
mod get;
mod marks;
mod operate;
mod workers;

pub use get::get;
pub use marks::unconfirmed_marks;
pub use operate::operate;
pub use workers::{check_objects_supported, check_versions, preview_switch};
