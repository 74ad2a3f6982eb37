//! The relay log: a byte-for-byte copy of a source's binlog on the worker's disk, in DM's layout.
//!
//! One [`RelayWriter`] appends the source's events and makes them durable. Any number of [`RelayReader`]s
//! follow it and return the stream that the source would have sent. Each subdirectory holds one continuous
//! binlog history of one server: after a reconnection, nothing is appended until the source has sent the last
//! stored event again, and a reader never crosses into another subdirectory.
//!
//! This crate does not connect to the source.

mod abandoned;
mod artificial;
mod directory;
mod durable;
mod error;
mod file_reader;
mod log;
mod meta;
mod name;
mod previous_servers;
mod purge;
mod reader;
mod tail;
#[cfg(test)]
mod tests;
mod verifier;
mod writer;

pub use abandoned::remove_abandoned;
pub use error::RelayError;
pub use log::{RelayAvailability, RelayHead, RelayLog, StoredEvent};
pub use purge::{DiskSpace, PurgePolicy, PurgeSummary};
pub use reader::{Omissions, RelayReader};
pub use writer::RelayWriter;
