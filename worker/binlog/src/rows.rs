//! Row events: WRITE, UPDATE and DELETE of versions 1 and 2, partial updates, and MariaDB's compressed ones.

use std::sync::{Arc, OnceLock};

use crate::{
    error::DecodeError,
    event_query::inflate_body,
    header::{EventHeader, HEADER_LEN, type_code as code},
    reader::Reader,
    rows_cursor::{ColumnHint, Row, RowCursor},
    rows_image::ColumnSet,
    table_map::TableMap,
};

/// The flag of a session with `foreign_key_checks=0`, which runs no referential action.
const NO_FOREIGN_KEY_CHECKS: u16 = 2;
/// The flag with which MySQL 9.6 and later mark events whose referential actions have row events of their own.
const LOGS_REFERENTIAL_ACTIONS: u16 = 0x10;
/// The flag of a statement's last row event, after which the table ids are no longer valid.
const STMT_END: u16 = 1;

/// What a row event does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RowsKind {
    /// Rows were inserted: after images.
    Write,
    /// Rows were changed: before and after images.
    Update,
    /// Rows were deleted: before images.
    Delete,
}

/// The properties of a row event that follow from its type code.
#[derive(Clone, Copy)]
pub(crate) struct RowsFormat {
    kind: RowsKind,
    /// Whether the event has the extra data of version 2.
    is_version2: bool,
    is_compressed: bool,
}

impl RowsFormat {
    /// Returns `None` unless the type code is that of a row event.
    pub(crate) fn of_type(type_code: u8) -> Option<Self> {
        let v1 = |kind| Self { kind, is_version2: false, is_compressed: false };
        let v2 = |kind| Self { kind, is_version2: true, is_compressed: false };
        let compressed = |format| Self { is_compressed: true, ..format };
        Some(match type_code {
            code::WRITE_ROWS_V1 => v1(RowsKind::Write),
            code::UPDATE_ROWS_V1 => v1(RowsKind::Update),
            code::DELETE_ROWS_V1 => v1(RowsKind::Delete),
            code::WRITE_ROWS => v2(RowsKind::Write),
            code::UPDATE_ROWS | code::PARTIAL_UPDATE_ROWS => v2(RowsKind::Update),
            code::DELETE_ROWS => v2(RowsKind::Delete),
            code::MARIA_WRITE_ROWS_COMPRESSED_V1 => compressed(v1(RowsKind::Write)),
            code::MARIA_UPDATE_ROWS_COMPRESSED_V1 => compressed(v1(RowsKind::Update)),
            code::MARIA_DELETE_ROWS_COMPRESSED_V1 => compressed(v1(RowsKind::Delete)),
            code::MARIA_WRITE_ROWS_COMPRESSED => compressed(v2(RowsKind::Write)),
            code::MARIA_UPDATE_ROWS_COMPRESSED => compressed(v2(RowsKind::Update)),
            code::MARIA_DELETE_ROWS_COMPRESSED => compressed(v2(RowsKind::Delete)),
            _ => return None,
        })
    }
}

/// The fields at the start of a row event's body, which can be read without the table map.
#[derive(Clone, Copy)]
pub(crate) struct RowsHead {
    pub table_id: u64,
    flags: u16,
}

impl RowsHead {
    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { table_id: reader.uint_le(6)?, flags: reader.u16()? })
    }

    pub(crate) fn ends_statement(self) -> bool {
        self.flags & STMT_END != 0
    }
}

/// A row event. Its values are decoded only when the caller iterates over the rows.
#[derive(Debug, Clone)]
pub struct RowsEvent<'a> {
    /// What happened to the rows.
    pub kind: RowsKind,
    /// The table id from the TABLE_MAP event.
    pub table_id: u64,
    /// Flags as sent: 1 the statement's end, 2 no foreign key checks, 4 no unique checks.
    pub flags: u16,
    /// The table's map.
    pub table: Arc<TableMap>,
    /// Columns of the before images, of UPDATE and DELETE.
    pub columns_before: Option<ColumnSet>,
    /// Columns of the after images, of WRITE and UPDATE.
    pub columns_after: Option<ColumnSet>,
    /// Whether JSON values in the after images may be diffs against the before image (PARTIAL_UPDATE_ROWS).
    partial: bool,
    data: &'a [u8],
    data_offset: usize,
    /// The row images of a compressed event, decompressed on first use. `None` if the event is not
    /// compressed.
    decompressed: Option<OnceLock<Result<Vec<u8>, DecodeError>>>,
    /// The error that prevents reading the rows, deferred until a caller requests them.
    deferred_error: Option<DecodeError>,
}

impl<'a> RowsEvent<'a> {
    /// Decodes a row event again from its raw bytes without the checksum. `table` is the table map that a
    /// [`crate::Decoder`] found for the event the first time.
    ///
    /// # Errors
    /// Fails if the bytes are not a row event.
    pub fn decode_with_table_map(event: &'a [u8], table: Arc<TableMap>) -> Result<Self, DecodeError> {
        let header = EventHeader::parse(event)?;
        let mut body = Reader::with_base(event.get(HEADER_LEN..).unwrap_or_default(), HEADER_LEN);
        let head = RowsHead::decode(&mut body)?;
        Self::decode(&mut body, header.type_code, head, table)
    }

    /// Decodes the body of a row event after `head`, the table id and flags. Errors in the row data are
    /// deferred until the rows are read, because the caller may not need this table.
    pub(crate) fn decode(
        reader: &mut Reader<'a>,
        type_code: u8,
        head: RowsHead,
        table: Arc<TableMap>,
    ) -> Result<Self, DecodeError> {
        let format = RowsFormat::of_type(type_code).ok_or_else(|| {
            DecodeError::unsupported(reader.offset(), "row event type", u64::from(type_code))
        })?;
        let mut event = Self {
            kind: format.kind,
            table_id: head.table_id,
            flags: head.flags,
            table,
            columns_before: None,
            columns_after: None,
            partial: type_code == code::PARTIAL_UPDATE_ROWS,
            data: &[],
            data_offset: 0,
            decompressed: None,
            deferred_error: None,
        };
        event.deferred_error = event.locate_images(reader, format).err();
        Ok(event)
    }

    /// Reads the column bitmaps and records where the row images start, without decoding them.
    fn locate_images(&mut self, reader: &mut Reader<'a>, format: RowsFormat) -> Result<(), DecodeError> {
        if let Some(error) = &self.table.columns_error {
            return Err(error.clone());
        }

        if format.is_version2 {
            let at = reader.offset();
            let extra = usize::from(reader.u16()?);
            reader.take(extra.checked_sub(2).ok_or_else(|| DecodeError::invalid(at, "extra row data"))?)?;
        }

        let at = reader.offset();
        let columns = self.table.columns.len();
        if reader.lenenc()? != columns as u64 {
            return Err(DecodeError::invalid(at, "column count: the row event and its table map differ"));
        }
        let first = ColumnSet::read(reader, columns)?;
        match self.kind {
            RowsKind::Write => self.columns_after = Some(first),
            RowsKind::Delete => self.columns_before = Some(first),
            RowsKind::Update => {
                self.columns_after = Some(ColumnSet::read(reader, columns)?);
                self.columns_before = Some(first);
            }
        }

        self.data_offset = reader.offset();
        self.data = reader.rest();
        if format.is_compressed {
            self.decompressed = Some(OnceLock::new());
        }
        Ok(())
    }

    /// Returns the number of rows in the event. An undecodable remainder counts as one row.
    pub fn count(&self) -> u64 {
        let mut cursor = self.cursor(&[]);
        let mut count = 0;
        loop {
            match cursor.advance() {
                Ok(Some(_)) => count += 1,
                Ok(None) => return count,
                Err(_) => return count + 1,
            }
        }
    }

    /// Returns whether the statement ends with this event.
    pub fn ends_statement(&self) -> bool {
        self.flags & STMT_END != 0
    }

    /// Returns whether the binlog has the changes of the event's referential actions, such as ON DELETE CASCADE. A
    /// server's version does not show that, because a replica executes each event as its primary did.
    pub fn logs_cascades(&self) -> bool {
        self.flags & LOGS_REFERENTIAL_ACTIONS != 0
    }

    /// Returns whether referential actions may have changed further rows, which the binlog lacks.
    pub fn may_have_unlogged_cascades(&self) -> bool {
        self.kind != RowsKind::Write && self.flags & NO_FOREIGN_KEY_CHECKS == 0 && !self.logs_cascades()
    }

    /// Returns a cursor over the rows that reuses its buffers. `hints` supplies the column attributes that
    /// the event may lack, such as UNSIGNED, in column order. It may be empty or shorter than the table.
    pub fn cursor<'r>(&'r self, hints: &[ColumnHint]) -> RowCursor<'r> {
        let (reader, error) = match &self.decompressed {
            None => (Reader::with_base(self.data, self.data_offset), None),
            Some(expanded) => match expanded.get_or_init(|| inflate_body(self.data, self.data_offset)) {
                Ok(data) => (Reader::with_base(data, 0), None),
                Err(error) => (Reader::with_base(&[], 0), Some(error.clone())),
            },
        };
        let error = self.deferred_error.clone().or(error);

        let before = self.columns_before.as_ref();
        let after = self.columns_after.as_ref();
        RowCursor::new(reader, &self.table, before, after, self.partial, hints, error)
    }

    /// Returns an iterator that allocates each row separately. It ends after the first error.
    pub fn rows<'r>(
        &'r self,
        hints: &[ColumnHint],
    ) -> impl Iterator<Item = Result<Row<'r>, DecodeError>> + use<'r> {
        let mut cursor = Some(self.cursor(hints));
        std::iter::from_fn(move || {
            let step = cursor.as_mut()?.advance().map(|row| row.cloned());
            if !matches!(step, Ok(Some(_))) {
                cursor = None;
            }
            step.transpose()
        })
    }
}
