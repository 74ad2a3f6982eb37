//! Writes the checkpoints of the sync unit.
mod applied_positions;
mod domains;
mod echoes;
pub(super) mod fingerprint_candidates;
mod latest_fingerprint;
pub(super) mod writer;
