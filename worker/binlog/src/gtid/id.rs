//! One global transaction id.

use std::fmt;

use super::parse::{parse_u32, parse_u64};
use super::sid::{Sid, parse_uuid, write_uuid};
use super::{GtidParseError, Tag};
use crate::Flavor;

/// One global transaction id.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Gtid {
    /// `uuid:gno` or `uuid:tag:gno`.
    MySql {
        /// `server_uuid` of the originating server.
        sid: Sid,
        /// The tag, which is empty for an untagged GTID.
        tag: Tag,
        /// Sequence number, from 1.
        gno: u64,
    },
    /// `domain-server-seq`.
    MariaDb {
        /// Replication domain: an independent stream of transactions.
        domain: u32,
        /// `server_id` of the originating server.
        server: u32,
        /// Sequence number in the domain.
        seq: u64,
    },
}

impl Gtid {
    /// Returns the server flavor that uses this form of GTID.
    pub fn flavor(&self) -> Flavor {
        match self {
            Self::MySql { .. } => Flavor::MySql,
            Self::MariaDb { .. } => Flavor::MariaDb,
        }
    }

    /// Parses a single GTID in the server's text format.
    pub fn parse(flavor: Flavor, text: &str) -> Result<Self, GtidParseError> {
        let text = text.trim();
        match flavor {
            Flavor::MySql => {
                let mut parts = text.split(':').map(str::trim);
                let sid = parse_uuid(parts.next().unwrap_or_default())?;
                let second = parts
                    .next()
                    .ok_or_else(|| GtidParseError::new(text, "the sequence number is missing"))?;
                let (tag, gno) = match parts.next() {
                    Some(third) => (Tag::new(second)?, parse_u64(third)?),
                    None => (Tag::NONE, parse_u64(second)?),
                };
                if parts.next().is_some() || gno == 0 {
                    return Err(GtidParseError::new(
                        text,
                        "expected a single GTID of the form uuid[:tag]:number, with a number of at least 1",
                    ));
                }
                Ok(Self::MySql { sid, tag, gno })
            }
            Flavor::MariaDb => {
                let mut parts = text.split('-');
                let (Some(domain), Some(server), Some(seq), None) =
                    (parts.next(), parts.next(), parts.next(), parts.next())
                else {
                    return Err(GtidParseError::new(text, "expected the form domain-server-sequence"));
                };
                Ok(Self::MariaDb {
                    domain: parse_u32(domain)?,
                    server: parse_u32(server)?,
                    seq: parse_u64(seq)?,
                })
            }
        }
    }
}

impl fmt::Display for Gtid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MySql { sid, tag, gno } => {
                write_uuid(f, sid)?;
                if !tag.is_empty() {
                    write!(f, ":{tag}")?;
                }
                write!(f, ":{gno}")
            }
            Self::MariaDb { domain, server, seq } => write!(f, "{domain}-{server}-{seq}"),
        }
    }
}
