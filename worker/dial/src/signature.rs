//! Works around a driver bug with MariaDB's `ed25519` and `parsec` plugins, which have the client sign a
//! nonce of 32 random bytes. The driver treats a trailing zero byte as a string terminator and signs only 31
//! bytes, so the server rejects the login.

use crate::packet::HEADER_BYTES;

const PLUGINS: [&[u8]; 2] = [b"client_ed25519\0", b"parsec\0"];
const NONCE_BYTES: usize = 32;

/// Appends a NUL, which the driver strips again, to the nonce of a request to switch to `ed25519` or
/// `parsec`. Returns whether the request names one of these plugins.
pub(crate) fn terminate_signature_nonce(switch: &mut Vec<u8>) -> bool {
    // The plugin's name follows the byte that marks the packet as a switch.
    let Some(nonce) = PLUGINS.iter().find_map(|plugin| switch.get(HEADER_BYTES + 1..)?.strip_prefix(*plugin))
    else {
        return false;
    };

    if nonce.len() == NONCE_BYTES {
        // The packet is shorter than 255 bytes, so only the lowest length byte changes.
        switch[0] += 1;
        switch.push(0);
    }
    true
}
