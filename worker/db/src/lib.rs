//! Reads from database servers: connections, catalogs, privileges, and the identity and binlog positions of a source.

pub mod catalog;
pub mod connection;
pub mod failure;
pub mod privileges;
pub mod problem;
pub mod server;
pub mod source;
