//! gRPC and HTTP on one port.
mod http;
mod logins;
mod serve;
mod session;
mod worker_api;

pub(crate) use serve::{serve, wait_for_sessions_to_close};
