//! Decodes `.mylogin.cnf`, which `mysql_config_editor` writes: four unused bytes, a key, and then each line of an
//! option file as its length and its AES-128-ECB ciphertext.

use aes::Aes128;
use aes::cipher::{BlockCipherDecrypt, KeyInit};

/// Returns the option file, or `None` if the bytes have another format.
pub(super) fn decode_login_file(bytes: &[u8]) -> Option<Vec<u8>> {
    let (stored_key, mut rest) = bytes.get(4..)?.split_first_chunk::<20>()?;
    let mut key = [0; 16];
    for (index, byte) in stored_key.iter().enumerate() {
        key[index % 16] ^= byte;
    }
    let cipher = Aes128::new(&key.into());

    let mut text = Vec::new();
    while !rest.is_empty() {
        let (length, tail) = rest.split_first_chunk::<4>()?;
        let (line, tail) = tail.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        let (blocks, partial_block) = line.as_chunks::<16>();
        if blocks.is_empty() || !partial_block.is_empty() {
            return None;
        }

        for block in blocks {
            let mut block = (*block).into();
            cipher.decrypt_block(&mut block);
            text.extend_from_slice(&block);
        }

        // The last byte of a line is the length of its padding.
        let padding = *text.last().filter(|padding| (1..=16).contains(*padding))?;
        text.truncate(text.len() - usize::from(padding));
        rest = tail;
    }
    Some(text)
}
