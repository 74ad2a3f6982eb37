//! Buffers execution times until the caller collects them for metrics.

use std::time::Duration;
use std::{collections::HashMap, sync::Arc};

/// Further samples of a kind are dropped until the caller collects them.
const MAX_SAMPLES: usize = 4096;

/// The table of a row statement, and the reason why such a statement is expensive.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TableCost {
    /// The quoted name of the target table.
    pub table: Arc<str>,
    /// The reason, which is empty for an ordinary statement.
    pub reason: &'static str,
}

/// The execution times on the target since they were last collected.
#[derive(Debug, Default)]
pub struct ExecutionTimes {
    /// Transactions of rows, retries included.
    pub rows: Vec<Duration>,
    /// DDL statements.
    pub ddl: Vec<Duration>,
    /// The total time of the row statements.
    pub tables: HashMap<TableCost, Duration>,
}

impl ExecutionTimes {
    pub(crate) fn add_rows(&mut self, elapsed: Duration) {
        push_sample(&mut self.rows, elapsed);
    }

    pub(crate) fn add_statement(&mut self, cost: &TableCost, elapsed: Duration) {
        *self.tables.entry(cost.clone()).or_default() += elapsed;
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
