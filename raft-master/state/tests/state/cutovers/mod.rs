//! The life cycle of cutovers, with the commands that the leader derives from reports.

mod cluster;
mod golden;
mod passwords;
mod properties;
mod scenarios;
