//! Authenticates with `caching_sha2_password` (fast, or full with the server's RSA key),
//! `mysql_native_password`, `sha256_password`, `mysql_clear_password`, or MariaDB's `ed25519` and `parsec`.
//! The server may switch between these plugins.

use dm_dial::{CompressionAlgorithm, DialError, Greeting, split_at_nul};
use mysql_common::packets::parse_parsec_salt;
use mysql_common::scramble::{
    create_response_for_ed25519, create_response_for_parsec, scramble_native, scramble_sha256,
};

use crate::{
    config::{Password, ReplicationConfig},
    error::ReplicationError,
    handshake::handshake_response,
    packet::{PacketStream, status},
};

const CACHING_SHA2: &str = "caching_sha2_password";
const NATIVE: &str = "mysql_native_password";
const ED25519: &str = "client_ed25519";
const PARSEC: &str = "parsec";
const SHA256: &str = dm_dial::SHA256_PASSWORD;
const CLEARTEXT: &str = dm_dial::CLEARTEXT_PLUGIN;

/// The number of server packets after which authentication is abandoned.
const MAX_ROUNDS: usize = 12;

/// The data with which the two SHA-256 plugins continue the exchange.
const SHA256_REQUEST_PUBLIC_KEY: u8 = 0x01;
const CACHING_SHA2_REQUEST_PUBLIC_KEY: u8 = 0x02;
const FAST_AUTH_SUCCEEDED: u8 = 0x03;
const PERFORM_FULL_AUTH: u8 = 0x04;

/// Sends the handshake response and continues the exchange until the server accepts or rejects the login.
/// The connect timeout applies to each read and write.
pub(crate) async fn authenticate(
    packets: &mut PacketStream,
    greeting: &Greeting,
    config: &ReplicationConfig,
    password: &Password,
    compression: Option<CompressionAlgorithm>,
) -> Result<(), ReplicationError> {
    let timeout = config.connect_timeout;

    // This is only a guess. The server switches to the account's plugin if it differs.
    let mut plugin = if greeting.plugin == CACHING_SHA2 { CACHING_SHA2 } else { NATIVE };
    let mut nonce = greeting.nonce.clone();
    let auth_data = scramble(plugin, &nonce, password)?;
    let mut response = handshake_response(greeting, &config.user, plugin, &auth_data, compression)?;
    if packets.is_tls() {
        dm_dial::prepare_ssl_request(greeting.capabilities, &mut response)?;
    }
    packets.write(&response, timeout).await?;

    for _ in 0..MAX_ROUNDS {
        let packet = packets.read(timeout).await?;
        match packet.split_first() {
            Some((&status::OK, _)) => return Ok(()),
            Some((&status::ERR, _)) => return Err(ReplicationError::from_packet(&packet)),
            Some((&status::AUTH_SWITCH, rest)) => {
                (plugin, nonce) = parse_auth_switch(rest)?;
                let auth_data = match plugin {
                    CLEARTEXT if config.allows_cleartext && packets.is_secure() => {
                        [password.as_bytes(), &[0]].concat()
                    }
                    CLEARTEXT => return Err(DialError::PluginDeclined(CLEARTEXT.to_owned()).into()),
                    SHA256 if packets.is_secure() || password.as_bytes().is_empty() => {
                        [password.as_bytes(), &[0]].concat()
                    }
                    // Request the server's public key to encrypt the password.
                    SHA256 => vec![SHA256_REQUEST_PUBLIC_KEY],
                    plugin => scramble(plugin, &nonce, password)?,
                };
                packets.write(&auth_data, timeout).await?;
            }
            Some((&status::AUTH_MORE_DATA, rest)) if plugin == CACHING_SHA2 => match rest {
                // An OK packet follows.
                [FAST_AUTH_SUCCEEDED] => {}
                // Full authentication needs the password itself, which may be sent unencrypted only over TLS.
                [PERFORM_FULL_AUTH] if packets.is_secure() => {
                    packets.write(&[password.as_bytes(), &[0]].concat(), timeout).await?;
                }
                [PERFORM_FULL_AUTH] => packets.write(&[CACHING_SHA2_REQUEST_PUBLIC_KEY], timeout).await?,
                key => packets.write(&encrypt_password(password, &nonce, key)?, timeout).await?,
            },
            Some((&status::AUTH_MORE_DATA, key)) if plugin == SHA256 => {
                packets.write(&encrypt_password(password, &nonce, key)?, timeout).await?;
            }
            // The packet contains the salt of the password. The first server versions sent it without the
            // status byte.
            Some((&first, rest)) if plugin == PARSEC => {
                let salt = if first == status::AUTH_MORE_DATA { rest } else { &packet[..] };
                packets.write(&parsec_response(password, &nonce, salt)?, timeout).await?;
            }
            _ => {
                return Err(ReplicationError::protocol(
                    "the source sent an unexpected response during authentication",
                ));
            }
        }
    }

    Err(ReplicationError::protocol(
        "authentication with the source did not finish within the maximum number of round trips",
    ))
}

/// Returns the plugin and the nonce of an `AuthSwitchRequest`. Fails if the plugin is not supported.
fn parse_auth_switch(packet: &[u8]) -> Result<(&'static str, Vec<u8>), ReplicationError> {
    let unsupported = |name: &str| ReplicationError::from(DialError::PluginDeclined(name.to_owned()));
    let Some((name, data)) = split_at_nul(packet) else {
        return Err(unsupported("mysql_old_password"));
    };

    // A trailing zero byte may be part of the nonce or a terminator, so rely on the plugin's nonce length.
    let (plugin, length) = match name {
        b"caching_sha2_password" => (CACHING_SHA2, 20),
        b"mysql_native_password" => (NATIVE, 20),
        b"client_ed25519" => (ED25519, 32),
        b"parsec" => (PARSEC, 32),
        b"sha256_password" => (SHA256, 20),
        b"mysql_clear_password" => (CLEARTEXT, 0),
        other => return Err(unsupported(&String::from_utf8_lossy(other))),
    };
    Ok((plugin, data.get(..length).unwrap_or(data).to_vec()))
}

/// Computes the first authentication response of `plugin` from the nonce and the password. For the hash-based
/// plugins, an empty password yields an empty response.
fn scramble(plugin: &str, nonce: &[u8], password: &Password) -> Result<Vec<u8>, ReplicationError> {
    let pass = password.as_bytes();
    match plugin {
        ED25519 => return Ok(create_response_for_ed25519(pass, nonce).to_vec()),
        // An empty response requests the salt.
        PARSEC => return Ok(Vec::new()),
        _ => {}
    }

    let nonce: &[u8; 20] = nonce.try_into().map_err(|_| {
        ReplicationError::protocol("the authentication nonce from the source is not 20 bytes long")
    })?;
    Ok(if plugin == CACHING_SHA2 {
        scramble_sha256(nonce, pass).map(Vec::from).unwrap_or_default()
    } else {
        scramble_native(nonce, pass).map(Vec::from).unwrap_or_default()
    })
}

/// Computes the authentication response for MariaDB's `parsec` plugin, by signing the nonce with a key
/// derived from the password and the salt.
fn parsec_response(password: &Password, nonce: &[u8], salt: &[u8]) -> Result<Vec<u8>, ReplicationError> {
    let nonce = nonce.try_into().map_err(|_| {
        ReplicationError::protocol("the authentication nonce from the source is not 32 bytes long")
    })?;
    let (iterations, salt) = parse_parsec_salt(salt).ok_or_else(|| {
        ReplicationError::protocol(
            "the source sent a password salt in an unknown format during parsec authentication",
        )
    })?;
    Ok(create_response_for_parsec(password.as_bytes(), nonce, iterations, salt).to_vec())
}

/// Encrypts the password with the server's RSA public key, for a connection without TLS.
fn encrypt_password(password: &Password, nonce: &[u8], key: &[u8]) -> Result<Vec<u8>, ReplicationError> {
    dm_dial::encrypt_password(password.as_bytes(), nonce, key).map_err(ReplicationError::protocol)
}
