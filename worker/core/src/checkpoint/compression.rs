//! Compresses large records of the meta schema. The definitions of thousands of tables can exceed
//! `max_allowed_packet`.
use std::{
    borrow::Cow,
    io::{self, Read, Write},
};

use flate2::{Compression, read::ZlibDecoder, write::ZlibEncoder};

/// The first byte of a zlib stream. JSON never starts with it.
const ZLIB_MAGIC: u8 = 0x78;

/// Compresses `text` if it might not fit into the target's `max_allowed_packet`. Table definitions shrink to
/// about a tenth. Shorter text is returned unchanged, so that users and earlier releases can read it.
pub fn compress_if_large(text: Vec<u8>, max_packet: usize) -> Vec<u8> {
    // Escaping can double the length, so only half of the packet is available.
    if text.len() <= max_packet / 2 {
        return text;
    }

    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
    // Writing to memory cannot fail.
    match encoder.write_all(&text).and_then(|()| encoder.finish()) {
        Ok(packed) => packed,
        Err(_) => text,
    }
}

/// Returns the original text of a record, whether or not it was compressed.
pub fn decompress_if_needed(stored: &[u8]) -> io::Result<Cow<'_, [u8]>> {
    if stored.first() != Some(&ZLIB_MAGIC) {
        return Ok(Cow::Borrowed(stored));
    }

    let mut text = Vec::new();
    ZlibDecoder::new(stored).read_to_end(&mut text)?;
    Ok(Cow::Owned(text))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_large_text_is_compressed_and_both_forms_are_read() {
        let text = b"{\"create\":\"CREATE TABLE\"}".repeat(40_000);
        for (max_packet, plain) in [(1 << 20, false), (16 << 20, true), (1 << 30, true)] {
            let packed = compress_if_large(text.clone(), max_packet);
            assert_eq!(packed == text, plain, "{max_packet}");
            assert!(packed.len() < max_packet / 2);
            assert_eq!(decompress_if_needed(&packed).unwrap(), text);
        }
        assert!(decompress_if_needed(&[ZLIB_MAGIC, 1, 2]).is_err());
    }
}
