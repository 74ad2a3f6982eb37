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
pub use log::LogStore as Log;
#[cfg(feature = "simulation")]
pub use memory::{Log, MemoryLog};
pub use sentinel::Sentinel;
pub use trees::{create, entries_after};
pub use watchdog::{Watchdog, WriteTimer};
