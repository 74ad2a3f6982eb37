//! Converts row events to SQL statements and collects them into batches for the target.
pub(super) mod applier;
pub(super) mod batcher;
pub(super) mod changes;
mod deferred;
mod load_snapshots;
mod merge;
#[cfg(test)]
mod merge_tests;
#[cfg(test)]
mod merge_text_keys;
#[cfg(test)]
mod merge_text_tests;
pub(super) mod overwrite;
mod replay;
pub(super) mod safe_mode;
pub(super) mod side_effects;
mod statement_group;
mod statements;
