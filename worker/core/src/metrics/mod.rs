//! Prometheus metrics. Those that DM's dashboards and alerts use have DM's names.
mod diff;
mod lag_trend;
mod load;
mod relay;
mod reported;
mod rows;
mod sync;
mod validation;
mod worker;

pub use relay::{RelayMetrics, SourceRelayMetrics};
use reported::ReportedMetrics;
pub use rows::RowMetrics;
pub use sync::{SubtaskSyncMetrics, SyncMetrics};
pub use validation::ValidationMetrics;
pub use worker::Metrics;
