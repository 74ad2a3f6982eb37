//! Both ends of a connection without TLS prove that they know a join token, before HTTP begins. The token itself is not sent.
//!
//! ```text
//! client: MAGIC, nonce
//! server: MAGIC, nonce, proofs     one for each of its tokens; none if it has none
//! client: proofs                   HTTP follows at once
//! ```
//!
//! Proofs are a count of one byte and so many HMACs of the sender's side and both nonces.
use std::io;

use dm_proto::{
    config::{JoinTokens, Proof},
    error::{Code, Error},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tracing::warn;

use crate::{
    join_token::JoinToken,
    throttle::{host_of, is_due},
};

/// Begins neither HTTP nor TLS. With the nonce it is as long as HTTP/2's preface, so a server that knows no tokens answers at once.
pub const MAGIC: [u8; 8] = *b"\0dmjoin1";

type Nonce = [u8; 16];

/// The client's side. `false`: the server knows no such handshake, and is to be called on a new connection without it.
pub async fn offer(stream: &mut TcpStream, own: &JoinToken, server: &str) -> io::Result<bool> {
    let ours: Nonce = rand::random();
    stream.write_all(&[&MAGIC[..], &ours].concat()).await?;
    if read(stream).await? != MAGIC {
        let why = "knows no join token: it speaks TLS, runs an earlier version, or is no master or worker";
        return without_token(own, server, why).map(|()| false);
    }
    let theirs: Nonce = read(stream).await?;
    let proofs = read_proofs(stream).await?;
    // Also to a server that is not accepted, so that its log has the cause too.
    stream.write_all(&encoded(&own.tokens.prove(&challenge(b"client", ours, theirs)))).await?;
    if proofs.is_empty() {
        without_token(own, server, "has no join token")?;
    } else if !own.tokens.accepts(&challenge(b"server", ours, theirs), &proofs) {
        return Err(refused(server, "has another join token than this program"));
    }
    Ok(true)
}

/// The server's side. `true`: the client has proved a token.
pub async fn answer(stream: &mut TcpStream, own: Option<&JoinToken>, client: &str) -> io::Result<bool> {
    if read(stream).await? != MAGIC {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not speak HTTP"));
    }
    let (theirs, ours): (Nonce, Nonce) = (read(stream).await?, rand::random());
    let proofs = own.map(|own| own.tokens.prove(&challenge(b"server", theirs, ours))).unwrap_or_default();
    stream.write_all(&[&MAGIC[..], &ours, &encoded(&proofs)].concat()).await?;
    let proofs = read_proofs(stream).await?;
    let Some(own) = own else {
        if is_due(host_of(client), "offers a token") {
            warn!(from = %client, "a caller has a join token, and this program has none: set `join-token-path`");
        }
        return Ok(false);
    };
    match own.tokens.accepts(&challenge(b"client", theirs, ours), &proofs) {
        true => Ok(true),
        false => Err(refused_as(host_of(client), client, "has another join token than this program")),
    }
}

fn without_token(own: &JoinToken, server: &str, why: &'static str) -> io::Result<()> {
    if !own.optional {
        return Err(refused(server, why));
    }
    if is_due(server, "optional") {
        warn!(%server, "a member {why}; it is called because of `join-token-optional`");
    }
    Ok(())
}

fn refused(server: &str, why: &'static str) -> io::Error {
    refused_as(server, server, why)
}

/// Logged here: callers try again and again, and most of them take it for a member that is down.
fn refused_as(whom: &str, address: &str, why: &'static str) -> io::Error {
    let error: Error = Code::JoinTokenRefused.error(format!("{address} {why}"));
    if is_due(whom, why) {
        warn!(%error, "a connection was refused");
    }
    io::Error::new(io::ErrorKind::PermissionDenied, error.to_string())
}

/// With the side, so that a server's proof can't be handed back to it.
fn challenge(side: &[u8; 6], of_client: Nonce, of_server: Nonce) -> Vec<u8> {
    [&MAGIC[..], side, &of_client, &of_server].concat()
}

fn encoded(proofs: &[Proof]) -> Vec<u8> {
    [&[u8::try_from(proofs.len()).unwrap_or(u8::MAX)], proofs.as_flattened()].concat()
}

async fn read_proofs(stream: &mut TcpStream) -> io::Result<Vec<Proof>> {
    let count = usize::from(stream.read_u8().await?);
    if count > JoinTokens::MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "too many proofs of a join token"));
    }
    let mut proofs = vec![Proof::default(); count];
    stream.read_exact(proofs.as_flattened_mut()).await?;
    Ok(proofs)
}

async fn read<const N: usize>(stream: &mut TcpStream) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}
