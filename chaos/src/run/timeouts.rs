//! The timeout that the modules of a run share.
use std::time::Duration;

/// The timeout for any wait while no fault is active.
pub(super) const HEALTHY_TIMEOUT: Duration = Duration::from_secs(120);
