//! Queries and conditions that find a change's row, or the rows that its unique values collide with.

pub(super) mod coarse_keys;
pub(super) mod collisions;
pub(super) mod finder;
pub(super) mod key_conflicts;
pub(super) mod unique_keys;
