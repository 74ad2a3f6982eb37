//! Writes the checkpoints of the sync unit.
pub(super) mod dm_row;
pub(super) mod domains;
pub(super) mod latest_proof;
pub(super) mod proof_candidates;
pub(super) mod writer;
