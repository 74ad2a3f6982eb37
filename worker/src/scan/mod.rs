//! Reads the rows of tables from a consistent snapshot.

/// The sequences of a source, without those of the server.
pub const SEQUENCES: &str =
    "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'SEQUENCE'";
