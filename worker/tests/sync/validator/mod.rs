//! Continuous validation.

pub(crate) mod validation;
mod validation_false_alarms;
mod validation_tables;
