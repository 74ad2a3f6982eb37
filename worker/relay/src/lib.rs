//! Relay log: a source's binlog on the worker's disk, byte for byte, in DM's layout.
//!
//! One [`Writer`] appends what a source sends and makes it durable; any number of [`Reader`]s read behind it what a source
//! would have sent them. Each folder holds one unbroken history of one server: nothing is ever written behind an event that
//! the source does not show again, and no reader goes from one history to another.
//!
//! Nothing here connects to a source.

mod abandoned;
mod durable;
mod error;
mod events;
mod folder;
mod gtids;
mod log;
mod made_up;
mod meta;
mod name;
mod purge;
mod reader;
mod tail;
#[cfg(test)]
mod tests;
mod writer;

pub use abandoned::remove_abandoned;
pub use error::RelayError;
pub use log::{Flow, Head, Kept, RelayLog};
pub use purge::{Purge, Purged, Space};
pub use reader::Reader;
pub use writer::Writer;
