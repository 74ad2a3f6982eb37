//! Reads the rows of tables from a consistent snapshot.
