//! Builds the session in which the target executes a step. [`source`] recreates the source's session, and
//! [`target`] adapts it to the target.
pub(super) mod fractional_seconds;
pub(super) mod recomputed_columns;
pub(super) mod source;
pub(super) mod target;
pub(super) mod time_zone;
pub(super) mod zone_dependence;
