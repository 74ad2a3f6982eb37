#![cfg_attr(doc, doc = include_str!("../README.md"))]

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
