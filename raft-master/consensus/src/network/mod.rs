//! Requests between members: gRPC on a dedicated port.

mod channels;
mod client;
mod hello;
mod peer_progress;
mod server;
mod watched_connection;

pub(crate) use channels::{Channels, MIN_CONNECT_TIMEOUT, Purpose, peer_client};
pub(crate) use client::NetworkFactory;
pub(crate) use hello::{hello, hello_with_health, hello_with_revoked_keys};
pub(crate) use peer_progress::PeerProgress;
pub(crate) use server::{PeerService, serve};
pub(crate) use watched_connection::WatchedConnection;

/// Maximum size of a message, in bytes: a megabyte of entries, one more entry, and the framing.
pub(crate) const MAX_MESSAGE: usize = 32 << 20;
/// Size of a snapshot chunk, in bytes.
pub(crate) const SNAPSHOT_CHUNK: usize = 1 << 20;
