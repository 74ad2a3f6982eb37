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

pub(crate) use relay::RelayMetrics;
pub use relay::SourceRelayMetrics;
use reported::ReportedMetrics;
pub(crate) use rows::RowMetrics;
pub use sync::SubtaskSyncMetrics;
pub(crate) use sync::SyncMetrics;
pub(crate) use validation::ValidationMetrics;
pub use worker::{HealingAction, Metrics};
