//! Calls between members: gRPC on a port of its own.

mod channels;
mod client;
mod hello;
mod server;

pub use channels::{CONNECT, Channels, Purpose, peer_client};
pub use client::NetworkFactory;
pub use hello::hello;
pub use server::{PeerService, serve};

/// Bound of one message: a megabyte of entries, one more entry, and what is around them.
pub const MAX_MESSAGE: usize = 32 << 20;
/// Bytes of one chunk of a snapshot.
pub const SNAPSHOT_CHUNK: usize = 1 << 20;
/// Bound of a snapshot as a whole.
pub const MAX_SNAPSHOT: u64 = 1 << 30;
