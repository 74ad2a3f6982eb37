//! Connections between masters, workers and tools, and who may make them.
//!
//! [`Security`] holds a program's certificates or its join token, or says that there are none. Every outgoing connection is made by [`Security::connect`], every
//! incoming one comes from a [`Listener`], and [`Authentication`] finds out who makes a request.

mod activity;
mod authentication;
mod caller;
mod certificate;
mod connection;
mod connector;
mod credentials;
mod expiry;
mod facts;
mod host_names;
mod join_token;
mod listener;
mod material;
mod refusal;
mod requests;
mod security;
mod serve;
#[cfg(feature = "simulation")]
pub mod simulation;
mod slots;
mod throttle;
mod tls_error;
mod token_handshake;
mod unknown_path;
mod verifier;

pub use authentication::Authentication;
pub use caller::{Caller, Peer, PeerIdentity};
pub use connection::Connection;
pub use facts::process_facts;
pub use host_names::{HostNames, is_own_host};
pub use listener::Listener;
pub use refusal::refusal;
pub use requests::track_request;
pub use security::{Health, Security};
pub use serve::serve;
pub use tls_error::chain;
pub use unknown_path::unknown_path;
