//! Builds the plan of a DDL event: the steps for the target, and the changes to the source's definitions.
//! [`event`] is the entry point.
pub(super) mod catalog_changes;
pub(super) mod databases;
pub(super) mod event;
pub(super) mod event_filter;
#[cfg(test)]
mod event_tests;
mod excluded_tables;
mod excluded_templates;
pub(super) mod extracted_columns;
pub(super) mod lookalikes;
pub(super) mod online;
pub(super) mod other_writers;
pub(super) mod routing;
pub(super) mod table_change;
pub(super) mod target_only_rows;
pub(super) mod target_statement;
