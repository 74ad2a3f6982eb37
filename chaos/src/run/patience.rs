//! How long is waited.
use std::time::Duration;

/// Bound on whatever is waited for while nothing is broken.
pub const CALM: Duration = Duration::from_secs(120);
