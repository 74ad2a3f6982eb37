//! A master of the migration cluster. It keeps a replica of the cluster state and, while it leads, assigns
//! sources and tasks to the workers.

pub mod alarms;
pub mod api;
pub mod audit;
pub mod call;
pub mod context;
mod cutover_advice;
mod diff_status;
pub mod duties;
pub mod handler_error;
pub mod history;
pub mod history_recorder;
pub mod http;
pub mod leader;
pub mod machine;
mod master_monitor;
pub mod masters;
pub mod metrics;
pub mod node;
pub mod options;
pub mod overview;
mod program;
mod raft_metrics;
pub mod recover;
pub mod server;
pub mod settings;
pub mod status;
#[cfg(feature = "test-switches")]
pub mod test_switches;
pub mod vault;

pub use program::main;
