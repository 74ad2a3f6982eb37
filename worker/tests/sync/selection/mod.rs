//! Filters and routes, and changes of a task's rules.

mod added_tables;
mod added_tables_load;
mod expression_filters;
mod extracted_columns;
mod merged_tables;
mod partial_copies;
mod rules;
