//! Connections between masters, workers and tools, and who may make them.
//!
//! [`Security`] holds a program's certificates, or says that there are none. Every outgoing connection is made by [`Security::connect`], every
//! incoming one comes from a [`Listener`], and [`Authentication`] finds out who makes a request.

mod authentication;
mod caller;
mod certificate;
mod connection;
mod connector;
mod credentials;
mod facts;
mod listener;
mod material;
mod security;
#[cfg(feature = "simulation")]
pub mod simulation;
mod tls_error;
mod unknown_path;
mod verifier;
mod with_peer;

pub use authentication::Authentication;
pub use caller::{Caller, Peer, PeerIdentity};
pub use connection::Connection;
pub use facts::process_facts;
pub use listener::Listener;
pub use security::{Health, Security};
pub use tls_error::chain;
pub use unknown_path::unknown_path;
pub use with_peer::WithPeer;
