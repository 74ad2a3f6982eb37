//! Settings of `dmctl diff` (`diff`).

use std::time::Duration;

/// When a task compares all its rows automatically, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiffConfig {
    /// Whether a diff starts when the load has finished.
    pub after_load: bool,
    /// The time from the end of one diff to the start of the next.
    pub interval: Option<Duration>,
    /// The number of connections that read rows, on each of source and target.
    pub connections: u32,
    /// How rows are compared.
    pub method: DiffMethod,
}

/// How a diff finds out that a range of rows is equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiffMethod {
    /// Measures both methods and uses the faster one.
    #[default]
    Auto,
    /// Reads the rows.
    Rows,
    /// Has the servers compute checksums, and reads the rows only if they differ.
    Checksum,
}

impl Default for DiffConfig {
    fn default() -> Self {
        Self { after_load: false, interval: None, connections: 4, method: DiffMethod::Auto }
    }
}
