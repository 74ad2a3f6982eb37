//! The life cycle of cutovers, with the commands that the leader derives from reports.
#![allow(clippy::unwrap_used)]

mod cluster;
mod golden;
mod properties;
mod scenarios;
