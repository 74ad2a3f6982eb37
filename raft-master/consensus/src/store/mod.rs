//! Log, vote and metadata in sled, and the sentinel file against which they are checked.

mod flusher;
mod keys;
mod log;
#[cfg(feature = "simulation")]
mod memory;
mod open;
mod sentinel;
mod trees;
mod watchdog;

pub use log::LogStore;
#[cfg(not(feature = "simulation"))]
pub(crate) use log::LogStore as Log;
#[cfg(feature = "simulation")]
pub(crate) use memory::Log;
#[cfg(feature = "simulation")]
pub use memory::MemoryLog;
pub(crate) use sentinel::Sentinel;
pub(crate) use trees::{create, entries_after};
pub(crate) use watchdog::{Watchdog, WriteTimer};
