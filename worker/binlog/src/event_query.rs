//! QUERY events: statements with the session state they ran in.

use std::borrow::Cow;

use crate::error::DecodeError;
use crate::reader::Reader;
use crate::value::inflate;

/// A statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryEvent<'a> {
    /// The id of the connection that ran the statement.
    pub thread_id: u32,
    /// The execution time in seconds.
    pub exec_secs: u32,
    /// The statement's error number on the source, or 0 on success.
    pub error_code: u16,
    /// The session's default schema, empty for none.
    pub schema: &'a [u8],
    /// The statement in the charset of `vars.charset_client`.
    pub query: Cow<'a, [u8]>,
    /// The session's state.
    pub vars: StatusVars<'a>,
}

/// The session state that is logged with a statement. Variables that were not logged are `None`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StatusVars<'a> {
    /// Session option bits: sql_auto_is_null 14, foreign_key_checks off 26, unique_checks off 27.
    pub flags2: Option<u32>,
    /// `sql_mode` bits.
    pub sql_mode: Option<u64>,
    /// `auto_increment_increment`, `auto_increment_offset`.
    pub auto_increment: Option<(u16, u16)>,
    /// Collation id of `character_set_client`.
    pub charset_client: Option<u16>,
    /// `collation_connection`.
    pub collation_connection: Option<u16>,
    /// `collation_server`.
    pub collation_server: Option<u16>,
    /// `time_zone`.
    pub time_zone: Option<&'a [u8]>,
    /// `lc_time_names` number.
    pub lc_time_names: Option<u16>,
    /// `collation_database`.
    pub charset_database: Option<u16>,
    /// Microseconds of the statement's time.
    pub microseconds: Option<u32>,
    /// `explicit_defaults_for_timestamp`.
    pub explicit_defaults_for_timestamp: Option<bool>,
    /// The collation of `utf8mb4` without a COLLATE clause (MySQL 8.0 and later, MariaDB 11.2 and later).
    pub default_collation_for_utf8mb4: Option<u16>,
    /// `sql_require_primary_key` (MySQL 8).
    pub sql_require_primary_key: Option<bool>,
    /// Transaction number of an atomic DDL (MySQL 8; MariaDB's `Q_XID`).
    pub ddl_xid: Option<u64>,
    /// Whether the event lists the databases that the statement has changed. MySQL does so for each write of a client.
    pub lists_updated_databases: bool,
    /// The code of the first unknown variable. The variables after it could not be read.
    pub unknown: Option<u8>,
}

/// The codes of the status variables, which the servers name with the prefix `Q_`. Those from 128 on are MariaDB's.
mod status_code {
    pub(super) const FLAGS2: u8 = 0;
    pub(super) const SQL_MODE: u8 = 1;
    pub(super) const CATALOG: u8 = 2;
    pub(super) const AUTO_INCREMENT: u8 = 3;
    pub(super) const CHARSET: u8 = 4;
    pub(super) const TIME_ZONE: u8 = 5;
    pub(super) const CATALOG_NZ: u8 = 6;
    pub(super) const LC_TIME_NAMES: u8 = 7;
    pub(super) const CHARSET_DATABASE: u8 = 8;
    pub(super) const TABLE_MAP_FOR_UPDATE: u8 = 9;
    pub(super) const MASTER_DATA_WRITTEN: u8 = 10;
    pub(super) const INVOKER: u8 = 11;
    pub(super) const UPDATED_DB_NAMES: u8 = 12;
    pub(super) const MICROSECONDS: u8 = 13;
    pub(super) const EXPLICIT_DEFAULTS_FOR_TIMESTAMP: u8 = 16;
    pub(super) const DDL_LOGGED_WITH_XID: u8 = 17;
    pub(super) const DEFAULT_COLLATION_FOR_UTF8MB4: u8 = 18;
    pub(super) const SQL_REQUIRE_PRIMARY_KEY: u8 = 19;
    pub(super) const DEFAULT_TABLE_ENCRYPTION: u8 = 20;
    pub(super) const HRNOW: u8 = 128;
    pub(super) const XID: u8 = 129;
    pub(super) const GTID_FLAGS3: u8 = 130;
    pub(super) const CHARACTER_SET_COLLATIONS: u8 = 131;
}

/// MariaDB's number of the character set utf8mb4.
const UTF8MB4: u16 = 45;

/// Bit of [`StatusVars::flags2`]: `foreign_key_checks=0`.
const NO_FOREIGN_KEY_CHECKS: u32 = 1 << 26;
/// Bit of [`StatusVars::flags2`] on MariaDB: `check_constraint_checks=0`.
const NO_CHECK_CONSTRAINT_CHECKS: u32 = 1 << 15;
/// Bit of [`StatusVars::flags2`] on MariaDB: `explicit_defaults_for_timestamp=1`.
const EXPLICIT_TIMESTAMPS: u32 = 1 << 24;

impl StatusVars<'_> {
    /// Returns whether the session had `foreign_key_checks=0`.
    pub fn foreign_key_checks_off(&self) -> bool {
        self.flags2.is_some_and(|f| f & NO_FOREIGN_KEY_CHECKS != 0)
    }

    /// Returns whether a MariaDB session had `check_constraint_checks=0`.
    pub fn check_constraint_checks_off(&self) -> bool {
        self.flags2.is_some_and(|f| f & NO_CHECK_CONSTRAINT_CHECKS != 0)
    }

    /// Returns the session's `explicit_defaults_for_timestamp`, or `None` if it was not logged. MariaDB logs
    /// it only when it is on.
    pub fn explicit_timestamps(&self) -> Option<bool> {
        let on = self.flags2.is_some_and(|f| f & EXPLICIT_TIMESTAMPS != 0);
        self.explicit_defaults_for_timestamp.or(on.then_some(true))
    }
}

impl<'a> QueryEvent<'a> {
    /// Decodes the body of a QUERY event, skipping `extra_len` bytes after the post-header. `compressed`
    /// selects MariaDB's QUERY_COMPRESSED_EVENT.
    pub(crate) fn decode(
        reader: &mut Reader<'a>,
        extra_len: usize,
        compressed: bool,
    ) -> Result<Self, DecodeError> {
        let thread_id = reader.u32()?;
        let exec_secs = reader.u32()?;
        let schema_len = usize::from(reader.u8()?);
        let error_code = reader.u16()?;
        let vars_len = usize::from(reader.u16()?);
        reader.take(extra_len)?;

        let vars_at = reader.offset();
        let vars = StatusVars::decode(&mut Reader::with_base(reader.take(vars_len)?, vars_at))?;

        let schema = reader.take(schema_len)?;
        let at = reader.offset();
        if reader.u8()? != 0 {
            return Err(DecodeError::invalid(at, "terminator of the database name"));
        }

        let at = reader.offset();
        let text = reader.rest();
        let query = if compressed { Cow::Owned(inflate_body(text, at)?) } else { Cow::Borrowed(text) };
        Ok(Self { thread_id, exec_secs, error_code, schema, query, vars })
    }
}

/// Decompresses the compressed part of MariaDB's `*_COMPRESSED` events: a byte (0x80, method in bits 4 to
/// 6, size of the length in bits 0 to 2), the length big-endian, a zlib stream.
pub(crate) fn inflate_body(data: &[u8], base: usize) -> Result<Vec<u8>, DecodeError> {
    let mut reader = Reader::with_base(data, base);
    let head = reader.u8()?;
    let method = (head & 0x70) >> 4;
    let len_bytes = usize::from(head & 7);
    if head & 0x88 != 0x80 || method != 0 || !(1..=4).contains(&len_bytes) {
        return Err(DecodeError::unsupported(base, "event compression", u64::from(head)));
    }

    let len = reader.uint_be(len_bytes)?;
    let at = reader.offset();
    let body = reader.rest();
    inflate(flate2::read::ZlibDecoder::new(body), len, body.len(), at)
}

impl<'a> StatusVars<'a> {
    /// Decodes the status variables of a QUERY event. A variable's code determines its size, so decoding
    /// stops at the first unknown code, as it does on a native replica.
    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        use status_code::*;

        let mut vars = Self::default();
        while !reader.is_empty() {
            match reader.u8()? {
                FLAGS2 => vars.flags2 = Some(reader.u32()?),
                SQL_MODE => vars.sql_mode = Some(reader.u64()?),
                CATALOG => {
                    let len = usize::from(reader.u8()?);
                    reader.take(len + 1)?;
                }
                AUTO_INCREMENT => vars.auto_increment = Some((reader.u16()?, reader.u16()?)),
                CHARSET => {
                    vars.charset_client = Some(reader.u16()?);
                    vars.collation_connection = Some(reader.u16()?);
                    vars.collation_server = Some(reader.u16()?);
                }
                TIME_ZONE => vars.time_zone = Some(read_short_string(reader)?),
                CATALOG_NZ => {
                    read_short_string(reader)?;
                }
                LC_TIME_NAMES => vars.lc_time_names = Some(reader.u16()?),
                CHARSET_DATABASE => vars.charset_database = Some(reader.u16()?),
                TABLE_MAP_FOR_UPDATE => {
                    reader.u64()?;
                }
                MASTER_DATA_WRITTEN => {
                    reader.u32()?;
                }
                INVOKER => {
                    read_short_string(reader)?;
                    read_short_string(reader)?;
                }
                UPDATED_DB_NAMES => {
                    const OVER_MAX_DBS: u8 = 254;
                    vars.lists_updated_databases = true;
                    let count = reader.u8()?;
                    if count != OVER_MAX_DBS {
                        for _ in 0..count {
                            reader.nul_terminated()?;
                        }
                    }
                }
                MICROSECONDS | HRNOW => vars.microseconds = Some(reader.uint_le(3)? as u32),
                EXPLICIT_DEFAULTS_FOR_TIMESTAMP => {
                    vars.explicit_defaults_for_timestamp = Some(reader.u8()? != 0)
                }
                DDL_LOGGED_WITH_XID | XID => vars.ddl_xid = Some(reader.u64()?),
                DEFAULT_COLLATION_FOR_UTF8MB4 => vars.default_collation_for_utf8mb4 = Some(reader.u16()?),
                SQL_REQUIRE_PRIMARY_KEY => vars.sql_require_primary_key = Some(reader.u8()? != 0),
                DEFAULT_TABLE_ENCRYPTION => {
                    reader.u8()?;
                }
                GTID_FLAGS3 => {
                    // MariaDB's Q_GTID_FLAGS3 has flags and, when a two-phase ALTER ends, the sequence number
                    // of its start.
                    let flags = reader.u8()?;
                    if flags & 0x0C != 0 {
                        reader.u64()?;
                    }
                }
                CHARACTER_SET_COLLATIONS => {
                    // MariaDB's `character_set_collations` pairs a character set, identified by its built-in
                    // default collation, with its current default collation.
                    for _ in 0..reader.u8()? {
                        let charset = reader.u16()?;
                        let collation = reader.u16()?;
                        if charset == UTF8MB4 {
                            vars.default_collation_for_utf8mb4 = Some(collation);
                        }
                    }
                }
                other => {
                    vars.unknown = Some(other);
                    break;
                }
            }
        }
        Ok(vars)
    }
}

/// Reads a string with a one-byte length prefix.
fn read_short_string<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], DecodeError> {
    let len = usize::from(reader.u8()?);
    reader.take(len)
}
