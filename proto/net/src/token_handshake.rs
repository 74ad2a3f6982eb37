//! Mutual authentication by join token, before HTTP starts on a connection without TLS.
//! The token itself is not sent.
//!
//! ```text
//! client: MAGIC, nonce
//! server: MAGIC, nonce, MACs     one per token; none if the server has no token
//! client: MACs                   HTTP follows immediately
//! ```
//!
//! A list of MACs starts with a one-byte count. Each is an HMAC of the sender's side and both nonces.
use std::io;

use dm_proto::{
    config::{JoinTokens, TokenMac},
    error::{Code, Error},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tracing::warn;

use crate::{
    join_token::JoinToken,
    log_throttle::{host_of, should_log},
};

/// Cannot be the start of HTTP or TLS. Together with the nonce it is as long as the HTTP/2 preface, so a
/// server without this handshake responds immediately.
pub(crate) const MAGIC: [u8; 8] = *b"\0dmjoin1";

type Nonce = [u8; 16];

/// Performs the client side of the handshake. Returns `true` if `stream` is ready for HTTP, and `false` if
/// the server does not support the handshake and the token is optional; the caller must then reconnect
/// without it. Fails if the server has a different token or lacks a required one.
pub(crate) async fn client_handshake(
    stream: &mut TcpStream,
    own: &JoinToken,
    server: &str,
) -> io::Result<bool> {
    let ours: Nonce = rand::random();
    stream.write_all(&[&MAGIC[..], &ours].concat()).await?;
    if read_array(stream).await? != MAGIC {
        let reason = "does not support join tokens: it uses TLS, runs an earlier version, or is not a master or worker";
        return allow_if_optional(own, server, reason).map(|()| false);
    }

    let theirs: Nonce = read_array(stream).await?;
    let macs = read_macs(stream).await?;
    // Respond even if the server is about to be rejected, so that it can log the cause too.
    stream.write_all(&encode_macs(&own.tokens.sign(&challenge(b"client", ours, theirs)))).await?;

    if macs.is_empty() {
        allow_if_optional(own, server, "has no join token")?;
    } else if !own.tokens.accepts(&challenge(b"server", ours, theirs), &macs) {
        return Err(reject_server(server, "has a different join token"));
    }
    Ok(true)
}

/// Performs the server side of the handshake. Returns `true` if the client is authenticated and `false` if
/// this process has no token. Fails on a wrong token.
pub(crate) async fn server_handshake(
    stream: &mut TcpStream,
    own: Option<&JoinToken>,
    client: &str,
) -> io::Result<bool> {
    if read_array(stream).await? != MAGIC {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the client sent neither HTTP nor a join token handshake",
        ));
    }

    let theirs: Nonce = read_array(stream).await?;
    let ours: Nonce = rand::random();
    let macs = own.map(|own| own.tokens.sign(&challenge(b"server", theirs, ours))).unwrap_or_default();
    stream.write_all(&[&MAGIC[..], &ours, &encode_macs(&macs)].concat()).await?;

    let macs = read_macs(stream).await?;
    let Some(own) = own else {
        if should_log(host_of(client), "offers a token") {
            warn!(from = %client, "a client has a join token, but this process has none: set `join-token-path`");
        }
        return Ok(false);
    };
    if !own.tokens.accepts(&challenge(b"client", theirs, ours), &macs) {
        return Err(reject_peer(host_of(client), client, "has a different join token"));
    }
    Ok(true)
}

/// Accepts a server without a token, with a warning, if the token is optional. Otherwise fails with `reason`.
fn allow_if_optional(own: &JoinToken, server: &str, reason: &'static str) -> io::Result<()> {
    if !own.optional {
        return Err(reject_server(server, reason));
    }
    if should_log(server, "optional") {
        warn!(%server, "a member {reason}; connecting anyway because `join-token-optional` is set");
    }
    Ok(())
}

fn reject_server(server: &str, reason: &'static str) -> io::Error {
    reject_peer(server, server, reason)
}

/// Logs a join token failure, throttled by `throttle_key`, and returns the error. It is logged here because
/// most callers only retry, as if the member were down.
fn reject_peer(throttle_key: &str, address: &str, reason: &'static str) -> io::Error {
    let error: Error = Code::JoinTokenRefused.error(format!("{address} {reason}"));
    if should_log(throttle_key, reason) {
        warn!(%error, "rejected a connection");
    }
    io::Error::new(io::ErrorKind::PermissionDenied, error.to_string())
}

/// Builds the message to sign. It includes `side`, so that the server's MAC cannot be replayed to the server.
fn challenge(side: &[u8; 6], client_nonce: Nonce, server_nonce: Nonce) -> Vec<u8> {
    [&MAGIC[..], side, &client_nonce, &server_nonce].concat()
}

fn encode_macs(macs: &[TokenMac]) -> Vec<u8> {
    [&[u8::try_from(macs.len()).unwrap_or(u8::MAX)], macs.as_flattened()].concat()
}

async fn read_macs(stream: &mut TcpStream) -> io::Result<Vec<TokenMac>> {
    let count = usize::from(stream.read_u8().await?);
    if count > JoinTokens::MAX {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the join token handshake contains too many tokens",
        ));
    }

    let mut macs = vec![TokenMac::default(); count];
    stream.read_exact(macs.as_flattened_mut()).await?;
    Ok(macs)
}

async fn read_array<const N: usize>(stream: &mut TcpStream) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}
