//! Buffers execution times until the caller collects them for metrics.

use std::time::Duration;

/// Further samples of a kind are dropped until the caller collects them.
const MOST: usize = 4096;

/// The execution times on the target since they were last collected.
#[derive(Debug, Default)]
pub struct Times {
    /// Transactions of rows, retries included.
    pub rows: Vec<Duration>,
    /// DDL statements.
    pub ddl: Vec<Duration>,
}

impl Times {
    pub(crate) fn add_rows(&mut self, elapsed: Duration) {
        add(&mut self.rows, elapsed);
    }

    pub(crate) fn add_ddl(&mut self, elapsed: Duration) {
        add(&mut self.ddl, elapsed);
    }
}

fn add(times: &mut Vec<Duration>, elapsed: Duration) {
    if times.len() < MOST {
        times.push(elapsed);
    }
}
