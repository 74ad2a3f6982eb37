//! Rules that rewrite or remove planned steps, depending on the target's server and its current tables.
pub mod already_applied;
pub mod conditional;
pub mod decidable;
pub mod implicit_changes;
pub mod json_columns;
pub mod rewrite;
pub mod suspended_checks;
