//! `sha256_password`, which the SQL driver does not speak.

use std::io;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::packet::{answer, read, write};

/// Its name in the protocol.
pub const PLUGIN: &str = "sha256_password";
/// How long its nonce is.
const NONCE: usize = 20;
/// Asks for the server's public key.
const WANTS_KEY: u8 = 0x01;

/// A password as a server takes it that may not get it in clear: with its zero, mixed with the nonce, in the server's RSA key (OAEP).
/// The key is not checked against anything: only TLS protects from a server that is not the one we mean.
///
/// # Errors
/// Text that is no key.
pub fn encrypted(password: &[u8], nonce: &[u8], key: &[u8]) -> Result<Vec<u8>, String> {
    let zeroed = password.iter().chain(&[0]);
    let mixed: Vec<u8> = zeroed.zip(nonce.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect();
    mysql_common::crypto::encrypt(&mixed, key)
        .map_err(|e| format!("the server's public key cannot be used: {e}"))
}

/// The nonce, where the packet (with its header) asks for this plugin.
pub(crate) fn asked(packet: &[u8]) -> Option<Vec<u8>> {
    let data = packet.get(4..)?.strip_prefix(&[answer::SWITCH])?.strip_prefix(PLUGIN.as_bytes())?;
    Some(data.strip_prefix(&[0])?.get(..NONCE)?.to_vec())
}

/// Logs in after the server has asked for it in its packet `number`; gives its last word.
pub(crate) async fn log_in(
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
    number: u8,
    (password, nonce): (&[u8], &[u8]),
    secure: bool,
) -> io::Result<Vec<u8>> {
    let clear = [password, &[0]].concat();
    let first = if secure || password.is_empty() { clear } else { vec![WANTS_KEY] };
    write(server, number.wrapping_add(1), &first).await?;
    let said = read(server).await?;
    let Some(key) = said[4..].strip_prefix(&[answer::MORE]).filter(|_| !secure) else { return Ok(said) };
    let proof = encrypted(password, nonce, key).map_err(io::Error::other)?;
    write(server, said[3].wrapping_add(1), &proof).await?;
    read(server).await
}
