//! Reconciles a definition that the user has set, such as that of a wider target table, with the source's rows.

use dm_binlog::{ColumnMeta, ColumnType as BinlogType, TableMap};

use super::{
    Column, TableDefaults, TableModel, TypeKind, from_table_map::format_logged_type, verify::column_mismatch,
};
use crate::{charset::max_char_bytes, sql_mode::SqlMode};

/// How a string column stores its values.
struct StringEncoding<'a> {
    charset: &'a str,
    /// The maximum length, unless the type is TEXT or BLOB.
    bytes: Option<u64>,
}

impl Column {
    /// Returns whether this definition would misread values of `actual`, although their sizes in the binlog can agree.
    /// By default, the binlog has no signedness, character sets or members.
    pub fn misreads(&self, actual: &Column) -> bool {
        if let Some(own) = self.string_encoding()
            && let Some(other) = actual.string_encoding()
        {
            return own.charset != other.charset && own.bytes == other.bytes;
        }

        let own = &self.ty;
        let other = &actual.ty;
        if own.kind != other.kind {
            return false;
        }
        match own.kind {
            TypeKind::Enum | TypeKind::Set => {
                own.labels.len() < other.labels.len() || !own.members_agree(other)
            }
            kind => kind.is_integer() && own.unsigned != other.unsigned,
        }
    }

    /// Returns the encoding of a string column whose character set is known.
    fn string_encoding(&self) -> Option<StringEncoding<'_>> {
        let kind = self.ty.kind;
        let (charset, width) = match self.charset.as_deref() {
            _ if kind.is_binary() => ("binary", 1),
            Some(charset) if kind.is_text() => (charset, max_char_bytes(charset)),
            _ => return None,
        };

        let bytes =
            if kind.is_text_or_blob() { None } else { Some(u64::from(self.ty.length.unwrap_or(1)) * width) };
        Some(StringEncoding { charset, bytes })
    }

    /// Returns this column with the data type of `other`.
    pub fn with_type_of(&self, other: &Column) -> Column {
        let Column { ty, charset, collation, type_keyword, .. } = other.clone();
        Column { ty, charset, collation, type_keyword, ..self.clone() }
    }
}

impl TableModel {
    /// Gives each column that contradicts `map` the first matching type among the columns of the same name in
    /// `references`. Failing that, it gets the logged type if `accepts(logged, column)` is true. Returns `None` if a
    /// column remains unexplained.
    pub fn with_logged_types(
        &self,
        map: &TableMap,
        references: &[TableModel],
        charset_of: impl Fn(u16) -> Option<&'static str>,
        accepts: impl Fn(&Column, &Column) -> bool,
    ) -> Option<TableModel> {
        let mut model = self.clone();
        for (column, meta) in model.columns.iter_mut().zip(&map.columns) {
            column.nullable = meta.nullable;
            let given = column.clone();

            let logged = logged_column(meta, &charset_of).filter(|logged| accepts(logged, &given));
            let named = references.iter().filter_map(|table| table.column(&given.name));
            let mut candidates =
                [&given].into_iter().chain(named).chain(&logged).map(|c| given.with_type_of(c));
            *column = candidates.find(|candidate| column_mismatch(candidate, meta).is_none())?;
        }
        Some(model)
    }
}

/// Returns a column of the logged type, if the event describes the type completely.
fn logged_column(meta: &ColumnMeta, charset_of: &impl Fn(u16) -> Option<&'static str>) -> Option<Column> {
    // Only integers need their signedness to be decoded, so other numbers count as signed if the event does not say.
    let is_signed = matches!(meta.kind, BinlogType::Float | BinlogType::Double | BinlogType::Decimal { .. });
    let meta = ColumnMeta { unsigned: meta.unsigned.or(is_signed.then_some(false)), ..meta.clone() };

    let create = format!("CREATE TABLE t (c {} NOT NULL)", format_logged_type(&meta, charset_of)?);
    let mut table =
        TableModel::parse_create(&create, SqlMode::default(), "d", &TableDefaults::default()).ok()?;
    table.columns.pop().filter(|column| meta.charset.is_some() || !column.ty.kind.is_binary())
}
