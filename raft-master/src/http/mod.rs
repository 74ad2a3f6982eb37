//! The HTTP endpoints, which share the client port with gRPC.

mod dashboard;
mod gateway;
mod json_rpc;
mod login;
mod origin;
mod progress;
mod request_body;
mod routes;
mod v1;
mod web_files;

pub(crate) use request_body::{is_exempt_from_budget, refusal_response};
pub(crate) use routes::{is_ready, routes};
