//! Requests between members: gRPC on a dedicated port.

mod channels;
mod client;
mod hello;
mod peer_progress;
mod server;
mod watched_connection;

pub use channels::{Channels, MIN_CONNECT_TIMEOUT, Purpose, peer_client};
pub use client::NetworkFactory;
pub use hello::{hello, hello_with_health};
pub use peer_progress::PeerProgress;
pub use server::{PeerService, serve};
pub use watched_connection::WatchedConnection;

/// Maximum size of a message, in bytes: a megabyte of entries, one more entry, and the framing.
pub const MAX_MESSAGE: usize = 32 << 20;
/// Size of a snapshot chunk, in bytes.
pub const SNAPSHOT_CHUNK: usize = 1 << 20;
