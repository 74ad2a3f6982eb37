//! Sends the password for `sha256_password`, which the SQL driver does not support, and for `caching_sha2_password`.

use std::io;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::packet::{HEADER_BYTES, SEQUENCE_ID, answer, read_packet, send_payload};

/// The name of the plugin in the protocol.
pub const PLUGIN: &str = "sha256_password";
pub(crate) const NONCE_BYTES: usize = 20;
/// The payloads with which the two plugins request the server's public key.
const REQUEST_PUBLIC_KEY: u8 = 0x01;
const CACHING_REQUEST_PUBLIC_KEY: u8 = 0x02;

/// Encrypts a password for a connection without TLS: appends a NUL, XORs the result with the nonce, and
/// encrypts it with the server's RSA public key (OAEP). The key is not verified, so only TLS protects against
/// an impersonated server.
///
/// # Errors
/// Fails if `key` is not a public key, or is too short for the password.
pub fn encrypt_password(password: &[u8], nonce: &[u8], key: &[u8]) -> Result<Vec<u8>, String> {
    let zeroed = password.iter().chain(&[0]);
    let mixed: Vec<u8> = zeroed.zip(nonce.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect();

    // The library reports both faults by panicking.
    std::panic::catch_unwind(|| mysql_common::crypto::encrypt(&mixed, key)).map_err(|_| {
        "cannot encrypt the password with the server's RSA public key: the key is malformed, or too short for the \
         password".to_owned()
    })
}

/// Authenticates with `sha256_password` after the switch request that had `sequence_id`, and returns the
/// server's final packet. `secure` is whether the connection uses TLS.
pub(crate) async fn log_in(
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
    sequence_id: u8,
    password: &[u8],
    nonce: &[u8],
    secure: bool,
) -> io::Result<Vec<u8>> {
    let plaintext = [password, &[0]].concat();
    let first = if secure || password.is_empty() { plaintext } else { vec![REQUEST_PUBLIC_KEY] };
    send_payload(server, sequence_id.wrapping_add(1), &first).await?;
    let reply = read_packet(server).await?;
    if secure {
        return Ok(reply);
    }
    send_encrypted_password(server, reply, password, nonce).await
}

/// Performs the full authentication of `caching_sha2_password` without TLS, after the server's request that had
/// `sequence_id`. Returns the server's final packet.
pub(crate) async fn complete_caching_login(
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
    sequence_id: u8,
    password: &[u8],
    nonce: &[u8],
) -> io::Result<Vec<u8>> {
    send_payload(server, sequence_id.wrapping_add(1), &[CACHING_REQUEST_PUBLIC_KEY]).await?;
    let reply = read_packet(server).await?;
    send_encrypted_password(server, reply, password, nonce).await
}

/// Responds to the `reply` that has the server's public key, and returns the next packet. Any other `reply` is returned.
async fn send_encrypted_password(
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
    reply: Vec<u8>,
    password: &[u8],
    nonce: &[u8],
) -> io::Result<Vec<u8>> {
    let Some(key) = reply[HEADER_BYTES..].strip_prefix(&[answer::MORE]) else { return Ok(reply) };
    let ciphertext = encrypt_password(password, nonce, key).map_err(io::Error::other)?;
    send_payload(server, reply[SEQUENCE_ID].wrapping_add(1), &ciphertext).await?;
    read_packet(server).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_public_key_is_an_error() {
        let truncated = "-----BEGIN PUBLIC KEY-----\nMIIBIjAN\n-----END PUBLIC KEY-----\n";
        for key in ["", "not a key", truncated] {
            let error = encrypt_password(b"secret", &[1; NONCE_BYTES], key.as_bytes()).unwrap_err();
            assert!(error.contains("RSA public key"), "{error}");
        }
    }
}
