//! Identifies XA transactions and their steps in the binlog.
use std::fmt;

use dm_binlog::{MariaXid, XaPrepare};

/// The identifier of a branch of a distributed transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Xid {
    pub format_id: i32,
    pub gtrid: Vec<u8>,
    pub bqual: Vec<u8>,
}

/// The step of an XA transaction that an event group performs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum XaStep {
    /// The group holds the rows, which are not committed yet.
    Prepare(Xid),
    /// The group commits rows that were prepared earlier.
    Commit(Xid),
    /// The group discards rows that were prepared earlier.
    Rollback(Xid),
}

impl XaStep {
    pub fn xid(&self) -> &Xid {
        let (Self::Prepare(xid) | Self::Commit(xid) | Self::Rollback(xid)) = self;
        xid
    }
}

impl From<&XaPrepare<'_>> for Xid {
    fn from(event: &XaPrepare<'_>) -> Self {
        Self { format_id: event.format_id, gtrid: event.gtrid.to_vec(), bqual: event.bqual.to_vec() }
    }
}

impl From<&MariaXid> for Xid {
    fn from(xid: &MariaXid) -> Self {
        Self { format_id: xid.format_id, gtrid: xid.gtrid.to_vec(), bqual: xid.bqual.to_vec() }
    }
}

/// Formats the XID as an argument of `XA COMMIT` or `XA ROLLBACK`.
impl fmt::Display for Xid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in [&self.gtrid, &self.bqual] {
            f.write_str("X'")?;
            for byte in part {
                write!(f, "{byte:02x}")?;
            }
            f.write_str("',")?;
        }
        write!(f, "{}", self.format_id)
    }
}

/// Parses `XA COMMIT xid` or `XA ROLLBACK xid` as servers log it. Returns `None` for any other statement.
pub(crate) fn parse_xa_resolution(text: &str) -> Option<XaStep> {
    let text = text.trim();
    let mut words = text.splitn(3, char::is_whitespace);
    let xa = words.next()?;
    let verb = words.next()?;
    let rest = words.next()?;
    if !xa.eq_ignore_ascii_case("XA") {
        return None;
    }

    let xid = parse_xid(rest)?;
    match verb.to_ascii_uppercase().as_str() {
        "COMMIT" => Some(XaStep::Commit(xid)),
        "ROLLBACK" => Some(XaStep::Rollback(xid)),
        _ => None,
    }
}

fn parse_xid(text: &str) -> Option<Xid> {
    let mut parts = text.split(',').map(str::trim);
    let gtrid = parse_hex_literal(parts.next()?)?;
    let bqual = match parts.next() {
        Some(literal) => parse_hex_literal(literal)?,
        None => Vec::new(),
    };
    let format_id = match parts.next() {
        Some(number) => number.parse().ok()?,
        None => 1,
    };

    parts.next().is_none().then_some(Xid { format_id, gtrid, bqual })
}

fn parse_hex_literal(text: &str) -> Option<Vec<u8>> {
    let digits = text.strip_prefix(['X', 'x'])?.strip_prefix('\'')?.strip_suffix('\'')?;
    if digits.len() % 2 == 1 || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }

    let parse_byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    digits.as_bytes().chunks(2).map(parse_byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logged_xids_round_trip() {
        let xid = Xid { format_id: 1, gtrid: b"g1".to_vec(), bqual: Vec::new() };
        assert_eq!(parse_xa_resolution("XA COMMIT X'6731',X'',1"), Some(XaStep::Commit(xid.clone())));
        assert_eq!(parse_xa_resolution(&format!("xa rollback {xid}")), Some(XaStep::Rollback(xid.clone())));
        assert_eq!(parse_xa_resolution("XA COMMIT X'6731'"), Some(XaStep::Commit(xid)));
        for other in [
            "XA COMMIT X'6731',X'',1 ONE PHASE",
            "XA COMMIT 'g'",
            "XA COMMIT X'673',X'',1",
            "XA COMMIT X'67+1',X'',1",
            "XA COMMIT X'67',X'',1,2",
            "XA START X'67',X'',1",
            "COMMIT",
        ] {
            assert_eq!(parse_xa_resolution(other), None, "{other}");
        }
    }
}
