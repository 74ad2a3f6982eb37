//! The source id of a MySQL GTID, a UUID.

use std::fmt;

use super::GtidParseError;

/// The source id of a MySQL GTID: the `server_uuid` of the server where the transaction began.
pub type Sid = [u8; 16];

/// Parses a UUID with or without dashes.
pub(crate) fn parse_uuid(text: &str) -> Result<Sid, GtidParseError> {
    let error = || GtidParseError::new(text, "a UUID was expected");
    let mut out = [0u8; 16];
    let mut digits = 0usize;
    for byte in text.bytes() {
        if byte == b'-' {
            continue;
        }
        let nibble = (byte as char).to_digit(16).ok_or_else(error)? as u8;
        let slot = out.get_mut(digits / 2).ok_or_else(error)?;
        *slot = (*slot << 4) | nibble;
        digits += 1;
    }
    if digits == 32 { Ok(out) } else { Err(error()) }
}

/// Writes a UUID with dashes.
pub(crate) fn write_uuid(f: &mut fmt::Formatter<'_>, sid: &Sid) -> fmt::Result {
    for (i, byte) in sid.iter().enumerate() {
        if matches!(i, 4 | 6 | 8 | 10) {
            f.write_str("-")?;
        }
        write!(f, "{byte:02x}")?;
    }
    Ok(())
}
