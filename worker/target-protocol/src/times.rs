//! Buffers execution times until the caller collects them for metrics.

use std::time::Duration;

/// Further samples of a kind are dropped until the caller collects them.
const MAX_SAMPLES: usize = 4096;

/// The execution times on the target since they were last collected.
#[derive(Debug, Default)]
pub struct ExecutionTimes {
    /// Transactions of rows, retries included.
    pub rows: Vec<Duration>,
    /// DDL statements.
    pub ddl: Vec<Duration>,
}

impl ExecutionTimes {
    pub(crate) fn add_rows(&mut self, elapsed: Duration) {
        push_sample(&mut self.rows, elapsed);
    }

    pub(crate) fn add_ddl(&mut self, elapsed: Duration) {
        push_sample(&mut self.ddl, elapsed);
    }
}

fn push_sample(times: &mut Vec<Duration>, elapsed: Duration) {
    if times.len() < MAX_SAMPLES {
        times.push(elapsed);
    }
}
