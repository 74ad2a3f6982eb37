#![cfg_attr(doc, doc = include_str!("../README.md"))]

pub mod added;
pub mod checkpoint;
pub mod context;
pub mod desired;
pub mod guards;
pub mod key_bound;
pub mod metrics;
pub mod online_load;
pub mod rules;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod status;
pub mod stream;
pub mod table_list;
pub mod tables;
pub mod target_server;
#[cfg(feature = "test-switches")]
pub mod test_switches;
pub mod transaction;
pub mod translation;
pub mod unit;
pub mod verification;
