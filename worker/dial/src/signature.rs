//! MariaDB's `ed25519` and `parsec` have the client sign a nonce of 32 random bytes. The driver takes a zero at its end for the end of a
//! text, signs 31 bytes, and is refused.

const PLUGINS: [&[u8]; 2] = [b"client_ed25519\0", b"parsec\0"];
const NONCE_BYTES: usize = 32;

/// Whether a request to switch the plugin asks for a signature. Its nonce then gets the zero that the driver removes.
pub fn end_nonce(switch: &mut Vec<u8>) -> bool {
    let Some(nonce) = PLUGINS.iter().find_map(|plugin| switch.get(5..)?.strip_prefix(*plugin)) else {
        return false;
    };
    if nonce.len() == NONCE_BYTES {
        // The packet has less than 255 bytes.
        switch[0] += 1;
        switch.push(0);
    }
    true
}
