//! Crashes, takeovers and unavailable servers: every change is applied exactly once.

pub(crate) mod crash;
mod in_flight_commits;
mod random;
mod rejections;
mod resilience;
mod unavailable_servers;
mod unclassified_errors;
