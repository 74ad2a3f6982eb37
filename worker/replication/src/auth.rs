//! Authentication: `caching_sha2_password` (fast and full, with the server's RSA key), `mysql_native_password`, and MariaDB's
//! `ed25519` and `parsec`, and the older `sha256_password`, with the server's right to switch between them.

use std::time::Duration;

use driver_auth::packets::parse_parsec_salt;
use driver_auth::scramble::{create_response_for_ed25519, create_response_for_parsec};
use mysql_common::auth::plugins::caching_sha2_password::scramble_sha256;
use mysql_common::auth::plugins::mysql_native_password::scramble_native;

use crate::config::Password;
use crate::error::{ReplicationError, ReplicationErrorKind};
use crate::greeting::{Greeting, nul_terminated};
use crate::packet::PacketStream;

const CACHING_SHA2: &str = "caching_sha2_password";
const NATIVE: &str = "mysql_native_password";
const ED25519: &str = "client_ed25519";
const PARSEC: &str = "parsec";
const SHA256: &str = dm_dial::SHA256_PASSWORD;

/// Rounds after which a server that keeps asking is given up.
const MAX_ROUNDS: usize = 12;

/// First byte of the server's packets while authenticating.
mod answer {
    pub const OK: u8 = 0x00;
    pub const MORE: u8 = 0x01;
    pub const SWITCH: u8 = 0xFE;
    pub const ERR: u8 = 0xFF;
}

/// Answers the greeting and goes on until the server lets us in or refuses.
pub(crate) async fn authenticate(
    packets: &mut PacketStream,
    greeting: &Greeting,
    user: &str,
    password: &Password,
    limit: Duration,
) -> Result<(), ReplicationError> {
    // A first guess; the server switches to what the account has.
    let mut plugin = if greeting.plugin == CACHING_SHA2 { CACHING_SHA2 } else { NATIVE };
    let mut nonce = greeting.nonce.clone();
    let proof = scramble(plugin, &nonce, password)?;
    let mut response = greeting.response(user, plugin, &proof)?;
    if packets.is_secure() {
        dm_dial::request(greeting.capabilities, &mut response)?;
    }
    packets.write(&response, limit).await?;
    for _ in 0..MAX_ROUNDS {
        let packet = packets.read(limit).await?;
        match packet.split_first() {
            Some((&answer::OK, _)) => return Ok(()),
            Some((&answer::ERR, _)) => return Err(ReplicationError::from_packet(&packet)),
            Some((&answer::SWITCH, rest)) => {
                (plugin, nonce) = switch(rest)?;
                let proof = match plugin {
                    SHA256 if packets.is_secure() || password.as_bytes().is_empty() => {
                        [password.as_bytes(), &[0]].concat()
                    }
                    // It has a key for the password.
                    SHA256 => vec![0x01],
                    plugin => scramble(plugin, &nonce, password)?,
                };
                packets.write(&proof, limit).await?;
            }
            Some((&answer::MORE, rest)) if plugin == CACHING_SHA2 => match rest {
                // The server knew the password's hash: its OK follows.
                [0x03] => {}
                // It does not: it wants the password itself, which only TLS hides.
                [0x04] if packets.is_secure() => {
                    packets.write(&[password.as_bytes(), &[0]].concat(), limit).await?;
                }
                // Without TLS we want its key.
                [0x04] => packets.write(&[0x02], limit).await?,
                key => packets.write(&encrypt(password, &nonce, key)?, limit).await?,
            },
            Some((&answer::MORE, key)) if plugin == SHA256 => {
                packets.write(&encrypt(password, &nonce, key)?, limit).await?;
            }
            // How the server keeps the password; its first versions sent that without the byte before it.
            Some((&first, rest)) if plugin == PARSEC => {
                let salt = if first == answer::MORE { rest } else { &packet[..] };
                packets.write(&signed(password, &nonce, salt)?, limit).await?;
            }
            _ => return Err(ReplicationError::protocol("an unexpected packet while authenticating")),
        }
    }
    Err(ReplicationError::protocol("the server does not stop asking while authenticating"))
}

/// The plugin and nonce of a switch request.
fn switch(packet: &[u8]) -> Result<(&'static str, Vec<u8>), ReplicationError> {
    let unsupported = |name: &str| {
        ReplicationError::new(
            ReplicationErrorKind::Auth,
            format!(
                "the account uses {name}; only {CACHING_SHA2}, {NATIVE}, {SHA256}, ed25519 and {PARSEC} are supported"
            ),
        )
    };
    let Some((name, data)) = nul_terminated(packet) else {
        return Err(unsupported("mysql_old_password"));
    };
    // A nonce may end with a zero of its own, or with one that is not part of it.
    let (plugin, length) = match name {
        b"caching_sha2_password" => (CACHING_SHA2, 20),
        b"mysql_native_password" => (NATIVE, 20),
        b"client_ed25519" => (ED25519, 32),
        b"parsec" => (PARSEC, 32),
        b"sha256_password" => (SHA256, 20),
        other => return Err(unsupported(&String::from_utf8_lossy(other))),
    };
    Ok((plugin, data.get(..length).unwrap_or(data).to_vec()))
}

/// The proof that we know the password; empty for an empty password.
fn scramble(plugin: &str, nonce: &[u8], password: &Password) -> Result<Vec<u8>, ReplicationError> {
    let pass = password.as_bytes();
    match plugin {
        ED25519 => return Ok(create_response_for_ed25519(pass, nonce).to_vec()),
        // The server first tells how it keeps the password.
        PARSEC => return Ok(Vec::new()),
        _ => {}
    }
    let nonce: &[u8; 20] =
        nonce.try_into().map_err(|_| ReplicationError::protocol("the nonce is not 20 bytes long"))?;
    Ok(if plugin == CACHING_SHA2 {
        scramble_sha256(nonce, pass).map(Vec::from).unwrap_or_default()
    } else {
        scramble_native(nonce, pass).map(Vec::from).unwrap_or_default()
    })
}

/// The proof for `parsec`.
fn signed(password: &Password, nonce: &[u8], salt: &[u8]) -> Result<Vec<u8>, ReplicationError> {
    let nonce = nonce.try_into().map_err(|_| ReplicationError::protocol("the nonce is not 32 bytes long"))?;
    let (iterations, salt) =
        parse_parsec_salt(salt).ok_or_else(|| ReplicationError::protocol("parsec with an unknown salt"))?;
    Ok(create_response_for_parsec(password.as_bytes(), nonce, iterations, salt).to_vec())
}

/// The password itself, where no TLS hides it.
fn encrypt(password: &Password, nonce: &[u8], key: &[u8]) -> Result<Vec<u8>, ReplicationError> {
    dm_dial::encrypted(password.as_bytes(), nonce, key).map_err(ReplicationError::protocol)
}
