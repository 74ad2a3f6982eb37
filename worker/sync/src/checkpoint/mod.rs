//! Writes the checkpoints of the sync unit.
pub(super) mod applied_positions;
pub(super) mod domains;
mod echoes;
pub(super) mod fingerprint_candidates;
pub(super) mod latest_fingerprint;
pub(super) mod writer;
