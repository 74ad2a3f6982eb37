//! gRPC and HTTP on one port.
mod http;
mod serve;
mod session;
mod worker_api;

pub use serve::{said_goodbye, serve};
