//! From row images to statements.
pub(super) mod apply;
pub(super) mod batcher;
pub(super) mod changes;
pub(super) mod load_snapshots;
pub(super) mod merge;
#[cfg(test)]
mod merge_tests;
#[cfg(test)]
mod merge_text_keys;
#[cfg(test)]
mod merge_text_tests;
pub(super) mod replay;
pub(super) mod safe_mode;
mod side_effects;
