//! Events only MariaDB writes.

use crate::error::DecodeError;
use crate::gtid::{Gtid, MariaDbGtidPos};
use crate::reader::Reader;

/// Bits of [`MariaGtidEvent::flags`] and [`MariaGtidEvent::flags_extra`].
#[allow(missing_docs)]
pub mod maria_flags {
    /// The event group is a single event without BEGIN and COMMIT.
    pub const STANDALONE: u8 = 1;
    pub const GROUP_COMMIT_ID: u8 = 2;
    pub const TRANSACTIONAL: u8 = 4;
    pub const ALLOW_PARALLEL: u8 = 8;
    pub const WAITED: u8 = 16;
    pub const DDL: u8 = 32;
    /// The group ends with XA PREPARE.
    pub const PREPARED_XA: u8 = 64;
    /// The group is XA COMMIT or XA ROLLBACK of an earlier one.
    pub const COMPLETED_XA: u8 = 128;
    /// In `flags_extra`: the transaction uses several storage engines.
    pub const EXTRA_MULTI_ENGINE: u8 = 1;
    /// In `flags_extra`: the start of a two-phase ALTER.
    pub const EXTRA_START_ALTER: u8 = 2;
    /// In `flags_extra`: the commit of a two-phase ALTER.
    pub const EXTRA_COMMIT_ALTER: u8 = 4;
    /// In `flags_extra`: the rollback of a two-phase ALTER.
    pub const EXTRA_ROLLBACK_ALTER: u8 = 8;
}

/// The xid of a MariaDB XA transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MariaXid {
    /// Format id.
    pub format_id: i32,
    /// Global part.
    pub gtrid: Box<[u8]>,
    /// Branch part.
    pub bqual: Box<[u8]>,
}

/// GTID_EVENT of MariaDB (162): an event group begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MariaGtidEvent {
    /// The group's id.
    pub gtid: Gtid,
    /// Bits of [`maria_flags`].
    pub flags: u8,
    /// The `EXTRA_*` bits of [`maria_flags`].
    pub flags_extra: u8,
    /// The id that all transactions of one group commit share.
    pub commit_id: Option<u64>,
    /// The xid, with PREPARED_XA or COMPLETED_XA.
    pub xid: Option<MariaXid>,
    /// The sequence number of the matching START_ALTER, with COMMIT_ALTER or ROLLBACK_ALTER.
    pub start_alter_seq: Option<u64>,
}

impl MariaGtidEvent {
    /// Returns whether the event group is a single event, without BEGIN and COMMIT.
    pub fn is_standalone(&self) -> bool {
        self.flags & maria_flags::STANDALONE != 0
    }

    /// Decodes the event body. `server` is the server id from the event header.
    pub(crate) fn decode(reader: &mut Reader<'_>, server: u32) -> Result<Self, DecodeError> {
        let seq = reader.u64()?;
        let domain = reader.u32()?;
        let flags = reader.u8()?;

        let commit_id = if flags & maria_flags::GROUP_COMMIT_ID != 0 { Some(reader.u64()?) } else { None };
        let xid = if flags & (maria_flags::PREPARED_XA | maria_flags::COMPLETED_XA) != 0 {
            let format_id = reader.u32()? as i32;
            let gtrid_len = usize::from(reader.u8()?);
            let bqual_len = usize::from(reader.u8()?);
            Some(MariaXid {
                format_id,
                gtrid: reader.take(gtrid_len)?.into(),
                bqual: reader.take(bqual_len)?.into(),
            })
        } else {
            None
        };

        // Padding of older servers reads as no flags.
        let flags_extra = if reader.is_empty() { 0 } else { reader.u8()? };
        if flags_extra & maria_flags::EXTRA_MULTI_ENGINE != 0 {
            reader.u8()?;
        }
        let second_half = maria_flags::EXTRA_COMMIT_ALTER | maria_flags::EXTRA_ROLLBACK_ALTER;
        let start_alter_seq = if flags_extra & second_half != 0 { Some(reader.u64()?) } else { None };

        let gtid = Gtid::MariaDb { domain, server, seq };
        Ok(Self { gtid, flags, flags_extra, commit_id, xid, start_alter_seq })
    }
}

/// GTID_LIST_EVENT of MariaDB (163).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MariaGtidList {
    /// Bits of the list's header.
    pub flags: u8,
    /// The last GTID of each domain and server, in the logged order.
    pub gtids: Vec<Gtid>,
}

impl MariaGtidList {
    /// Returns the GTID position of the list: the highest sequence number of each domain.
    pub fn position(&self) -> MariaDbGtidPos {
        let mut pos = MariaDbGtidPos::default();
        for gtid in &self.gtids {
            if let Gtid::MariaDb { domain, server, seq } = gtid {
                pos.add(*domain, *server, *seq);
            }
        }
        pos
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        // The first four bytes have the flags in their top four bits, and the count in the others.
        let head = reader.u32()?;
        let count = head & 0x0FFF_FFFF;

        let mut gtids = Vec::new();
        for _ in 0..count {
            gtids.push(Gtid::MariaDb { domain: reader.u32()?, server: reader.u32()?, seq: reader.u64()? });
        }
        Ok(Self { flags: (head >> 28) as u8, gtids })
    }
}
