//! Builds the session in which the target executes a step. [`source`] recreates the source's session, and
//! [`target`] adapts it to the target.
pub mod fractional_seconds;
pub mod recomputed_columns;
pub mod source;
pub mod target;
pub mod time_zone;
pub mod zone_dependence;
