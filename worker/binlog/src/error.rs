//! Errors of decoding a binlog event.

/// An event that cannot be decoded, with the byte offset from the event's first byte (or from the
/// first byte of the decoded part, for JSON and uncompressed bodies).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("at byte {offset} of the binlog event: {kind}")]
pub struct DecodeError {
    /// The byte offset of the field that could not be decoded.
    pub offset: usize,
    pub kind: DecodeErrorKind,
}

/// The reason why an event cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeErrorKind {
    /// The event ends before a field does.
    #[error("truncated data: expected {wanted} bytes, but only {left} remain")]
    Truncated {
        /// Bytes the field needs.
        wanted: u64,
        /// Bytes that are left.
        left: usize,
    },
    /// A field holds a value the format does not allow.
    #[error("invalid {0}")]
    Invalid(&'static str),
    /// The CRC32 at the end does not match the bytes.
    #[error("checksum mismatch: stored {stored:08x}, computed {computed:08x}")]
    Checksum {
        /// As written in the event.
        stored: u32,
        /// As computed from its bytes.
        computed: u32,
    },
    /// A row event refers to a table map that was not sent.
    #[error("the row event for table id {0} has no table map event before it")]
    NoTableMap(u64),
    /// The event uses a type or format that this decoder does not support.
    #[error("unsupported {what} {code}")]
    Unsupported {
        /// The name of the field, such as "column type".
        what: &'static str,
        /// The unsupported value.
        code: u64,
    },
    /// An event inside a transaction payload exceeds the caller's size limit.
    #[error("an event of {size} bytes in a compressed transaction exceeds the limit of {limit} bytes")]
    TooLarge {
        /// Size of the event.
        size: u64,
        /// The caller's limit in bytes.
        limit: u64,
    },
    /// A partial JSON update cannot be applied, because the before image lacks the column with this index.
    #[error(
        "cannot apply a partial JSON update: the before image has no value for column {0} (counted from \
         0); binlog_row_value_options=PARTIAL_JSON requires binlog_row_image=FULL on the source"
    )]
    PartialWithoutBefore(usize),
    /// Compressed data cannot be decompressed.
    #[error("decompression failed: {0}")]
    Decompress(String),
}

impl DecodeError {
    pub(crate) fn new(offset: usize, kind: DecodeErrorKind) -> Self {
        Self { offset, kind }
    }

    /// Creates the error for an invalid value of the field `what` at `offset`.
    pub(crate) fn invalid(offset: usize, what: &'static str) -> Self {
        Self::new(offset, DecodeErrorKind::Invalid(what))
    }

    /// Creates the error for the unsupported value `code` of the field `what` at `offset`.
    pub(crate) fn unsupported(offset: usize, what: &'static str, code: u64) -> Self {
        Self::new(offset, DecodeErrorKind::Unsupported { what, code })
    }
}
