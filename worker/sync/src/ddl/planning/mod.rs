//! Builds the plan of a DDL event: the steps for the target, and the changes to the source's definitions.
//! [`event`] is the entry point.
pub mod catalog_changes;
pub mod databases;
pub mod event;
pub mod event_filter;
#[cfg(test)]
mod event_tests;
mod excluded_tables;
mod excluded_templates;
pub mod extracted_columns;
pub mod lookalikes;
pub mod online;
pub mod other_writers;
pub mod routing;
pub mod target_only_rows;
