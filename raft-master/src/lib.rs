#![cfg_attr(doc, doc = include_str!("../README.md"))]

pub mod alarms;
pub mod api;
mod audit;
mod call;
pub mod context;
mod cutover_advice;
mod diff_status;
mod duties;
pub mod handler_error;
mod history;
mod history_recorder;
mod http;
pub mod leader;
pub mod machine;
mod master_monitor;
mod masters;
pub mod metrics;
pub mod node;
mod notifications;
pub mod options;
pub mod overview;
mod program;
mod raft_metrics;
mod recover;
pub mod server;
pub mod settings;
mod status;
mod task_databases;
#[cfg(feature = "test-switches")]
mod test_switches;
pub mod vault;

pub use program::main;
