//! What is stored in one piece at the target, with the definitions of all tables: many thousands of them are more than one packet takes.
use std::{
    borrow::Cow,
    io::{self, Read, Write},
};

use flate2::{Compression, read::ZlibDecoder, write::ZlibEncoder};

/// The first byte of packed text. JSON never begins with it.
const ZLIB: u8 = 0x78;

/// Definitions are much alike: packed they take about a tenth. What fits into the target's `max_allowed_packet` as it is stays readable,
/// for people and for older builds.
pub fn pack(text: Vec<u8>, max_packet: usize) -> Vec<u8> {
    // Quoted it may be longer.
    if text.len() <= max_packet / 2 {
        return text;
    }
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
    // Into memory, which refuses nothing.
    match encoder.write_all(&text).and_then(|()| encoder.finish()) {
        Ok(packed) => packed,
        Err(_) => text,
    }
}

/// The text again, whether it was packed or not.
pub fn unpack(stored: &[u8]) -> io::Result<Cow<'_, [u8]>> {
    if stored.first() != Some(&ZLIB) {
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
    fn text_is_packed_only_where_it_does_not_fit_and_both_forms_are_read() {
        let text = b"{\"create\":\"CREATE TABLE\"}".repeat(40_000);
        for (max_packet, plain) in [(1 << 20, false), (16 << 20, true), (1 << 30, true)] {
            let packed = pack(text.clone(), max_packet);
            assert_eq!(packed == text, plain, "{max_packet}");
            assert!(packed.len() < max_packet / 2);
            assert_eq!(unpack(&packed).unwrap(), text);
        }
        assert!(unpack(&[ZLIB, 1, 2]).is_err());
    }
}
