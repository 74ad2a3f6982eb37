//! Replication of row changes and their values.

mod batching;
mod column_mismatches;
pub(crate) mod column_types;
mod duplicate_rows;
mod generated_columns;
pub(crate) mod large_transactions;
mod missing_rows;
mod partial_row_images;
mod replication;
mod row_decoding;
mod row_metadata;
mod safe_mode;
pub(crate) mod value_edge_cases;
pub(crate) mod xa;
