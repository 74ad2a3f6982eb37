//! `dmctl cutover`.

mod checklist;
mod cleanup;
mod earlier_comparison;
mod get;
mod marks;
mod operate;
mod reopening;
mod workers;

pub(super) use cleanup::check_finish;
pub(super) use get::get;
pub(crate) use marks::unconfirmed_marks;
pub(super) use operate::operate;
pub(super) use workers::{check_objects_supported, check_versions, preview_switch};
