//! The timeout that the modules of a run share.
use std::time::Duration;

/// The timeout for any wait while no fault is active.
pub const CALM: Duration = Duration::from_secs(120);
