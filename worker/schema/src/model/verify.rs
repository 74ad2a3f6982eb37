//! Verifies a table model against the TABLE_MAP events of the binlog.

use dm_binlog::{ColumnHint, ColumnMeta, ColumnType as BinlogType, TableMap};

use super::column::Column;
use super::error::ModelError;
use super::key::KeyPart;
use super::string_size::may_be_text;
use super::table::TableModel;
use super::types::TypeKind;
use crate::charset::{is_wide_charset, max_char_bytes};

const MAX_INNODB_KEY_BYTES: u64 = 3072;
const MAX_MYISAM_KEY_BYTES: u64 = 1000;

impl TableModel {
    /// Verifies that the model matches a TABLE_MAP event in column count, types and nullability, and also in
    /// signedness, names and members if the source logs them. After a mismatch, rows cannot be decoded
    /// reliably.
    pub fn verify_against(&self, map: &TableMap) -> Result<(), ModelError> {
        let mismatch = |reason: String| Err(ModelError::Mismatch { table: self.quoted_name(), reason });

        let hashes = map.columns.get(self.columns.len()..).unwrap_or_default();
        let has_hashes = hashes.len() == self.hidden_hash_column_count()
            && hashes.iter().all(|c| c.kind == BinlogType::LongLong);
        if map.columns.len() < self.columns.len() || !(hashes.is_empty() || has_hashes) {
            return mismatch(format!(
                "the binlog has {} columns, but the definition has {}",
                map.columns.len(),
                self.columns.len()
            ));
        }

        for (i, (column, meta)) in self.columns.iter().zip(&map.columns).enumerate() {
            if let Some(reason) = column_mismatch(column, meta) {
                return mismatch(format!("column {} ({}): {reason}", i + 1, column.name));
            }
        }
        Ok(())
    }

    /// Returns the column properties that the row decoder needs and that events may omit, such as signedness.
    pub fn column_hints(&self) -> Vec<ColumnHint> {
        let hint = |column: &Column| {
            let decimals = column.ty.length.and_then(|n| u8::try_from(n).ok()).filter(|n| *n <= 6);
            ColumnHint {
                unsigned: column.ty.unsigned,
                old_temporal_decimals: decimals.unwrap_or(0),
                hidden: false,
            }
        };
        let hash_column = ColumnHint { hidden: true, ..ColumnHint::default() };
        let hash_columns = std::iter::repeat_n(hash_column, self.hidden_hash_column_count());

        self.columns.iter().map(hint).chain(hash_columns).collect()
    }

    /// Counts the unique keys that are too long for a B-tree. MariaDB enforces each with a hidden BIGINT column after the
    /// last visible one, which only the binlog shows. Other servers reject such keys.
    fn hidden_hash_column_count(&self) -> usize {
        let limit = match &self.engine {
            Some(engine) if engine.eq_ignore_ascii_case("MyISAM") => MAX_MYISAM_KEY_BYTES,
            _ => MAX_INNODB_KEY_BYTES,
        };

        let part_bytes = |part: &KeyPart| {
            let Some(column) = part.column.as_deref().and_then(|name| self.column(name)) else { return 0 };
            let width = column.charset.as_deref().map_or(1, max_char_bytes);
            match (part.prefix, column.ty.kind) {
                (Some(prefix), _) => u64::from(prefix) * width,
                (None, TypeKind::Char | TypeKind::VarChar | TypeKind::Binary | TypeKind::VarBinary) => {
                    u64::from(column.ty.length.unwrap_or(1)) * width
                }
                (None, kind) if kind.is_text() || kind.is_binary() || kind == TypeKind::Json => limit + 1,
                // Assume the smallest size. Underestimating a key stops the task, but loses no data.
                (None, _) => 1,
            }
        };

        let unique = self.keys.iter().filter(|key| key.unique && !key.primary);
        unique.filter(|key| key.parts.iter().map(part_bytes).sum::<u64>() > limit).count()
    }
}

/// Describes the first difference between a column and its TABLE_MAP metadata, if any.
pub(super) fn column_mismatch(column: &Column, meta: &ColumnMeta) -> Option<String> {
    if !matches_logged_type(column, meta.kind) {
        return Some(format!(
            "the type is {:?} in the binlog, but {:?} in the definition",
            meta.kind, column.ty.kind
        ));
    }
    if let Some((logged, known)) = length_mismatch(column, meta.kind) {
        return Some(format!(
            "the maximum length is {logged} bytes in the binlog, but {known} in the definition"
        ));
    }
    if meta.nullable != column.nullable {
        let word = |nullable| if nullable { "NULL" } else { "NOT NULL" };
        return Some(format!(
            "the column is {} in the binlog, but {} in the definition",
            word(meta.nullable),
            word(column.nullable)
        ));
    }
    if let Some(unsigned) = meta.unsigned
        && column.ty.kind.is_integer()
        && unsigned != column.ty.unsigned
    {
        let side = if unsigned { "binlog" } else { "definition" };
        return Some(format!("the column is UNSIGNED only in the {side}"));
    }
    if let Some(name) = &meta.name
        && !std::str::from_utf8(name).is_ok_and(|name| column.is_named(name))
    {
        return Some(format!("the column is named {:?} in the binlog", String::from_utf8_lossy(name)));
    }
    if let Some(labels) = &meta.labels
        && !same_labels(column, labels)
    {
        let labels: Vec<_> = labels.iter().map(|l| String::from_utf8_lossy(l)).collect();
        return Some(format!(
            "the members are {labels:?} in the binlog, but {:?} in the definition",
            column.ty.labels
        ));
    }
    None
}

/// Returns whether the logged ENUM or SET members match the column's. Only ASCII members are compared,
/// because the others may be logged in any character set.
fn same_labels(column: &Column, logged: &[Box<[u8]>]) -> bool {
    let known = &column.ty.labels;
    let trimmed = |label: &[u8]| label.trim_ascii_end().to_vec();
    let wide = column.charset.as_deref().is_some_and(is_wide_charset);
    known.len() == logged.len()
        && known.iter().zip(logged).all(|(known, logged)| {
            wide || !(known.is_ascii() && logged.is_ascii()) || trimmed(known.as_bytes()) == trimmed(logged)
        })
}

/// Returns the maximum byte lengths of a string column in the binlog and in the model, if they differ. The
/// model is then from a different point in time, and could make a target column look too narrow for rows that
/// fit.
fn length_mismatch(column: &Column, logged: BinlogType) -> Option<(u64, u64)> {
    use TypeKind as T;
    let logged = match logged {
        BinlogType::VarChar { max_bytes } | BinlogType::Char { max_bytes } => u64::from(max_bytes),
        BinlogType::Blob { length_bytes } => {
            let known = match column.ty.kind {
                T::Text | T::Blob => 2,
                T::MediumText | T::MediumBlob => 3,
                T::LongText | T::LongBlob => 4,
                _ => return None,
            };
            let size = |n: u8| (1_u64 << (8 * n)) - 1;
            // The model may underestimate `TEXT(n)`, whose size depends on the bytes per character, so only a smaller
            // type in the binlog is a mismatch.
            return (known > length_bytes).then(|| (size(length_bytes), size(known)));
        }
        _ => return None,
    };

    let characters = u64::from(column.ty.length.unwrap_or(1));
    let (char_bytes, other_char_bytes) = match (column.ty.kind, column.charset.as_deref()) {
        (T::Binary | T::VarBinary, _) => (1, 1),
        // Some servers read `utf8` as utf8mb4, so both three and four bytes per character are accepted.
        (T::Char | T::VarChar, Some("utf8mb3")) => (3, 4),
        (T::Char | T::VarChar, Some(charset)) => (max_char_bytes(charset), max_char_bytes(charset)),
        _ => return None,
    };
    let fits = characters * char_bytes == logged || characters * other_char_bytes == logged;
    if fits { None } else { Some((logged, characters * char_bytes)) }
}

/// Returns whether the logged storage type and its parameters match the column's data type.
fn matches_logged_type(column: &Column, logged: BinlogType) -> bool {
    use BinlogType as B;
    use TypeKind as T;
    let ty = &column.ty;
    let fsp = ty.length.unwrap_or(0);
    match ty.kind {
        T::TinyInt => logged == B::Tiny,
        T::SmallInt => logged == B::Short,
        T::MediumInt => logged == B::Int24,
        T::Int => logged == B::Long,
        T::BigInt => logged == B::LongLong,
        T::Float => logged == B::Float,
        T::Double => logged == B::Double,
        T::Decimal => {
            let precision = ty.length.filter(|n| *n > 0).unwrap_or(10);
            matches!(logged, B::Decimal { precision: p, scale: s }
                if u32::from(p) == precision && u32::from(s) == ty.decimals.unwrap_or(0))
        }
        T::Bit => matches!(logged, B::Bit { bits } if u32::from(bits) == ty.length.unwrap_or(1)),
        T::Year => logged == B::Year,
        T::Date => logged == B::Date,
        T::Time => matches!(logged, B::Time { fsp: n } if u32::from(n) == fsp) || logged == B::OldTime,
        T::DateTime => {
            matches!(logged, B::DateTime { fsp: n } if u32::from(n) == fsp) || logged == B::OldDateTime
        }
        T::Timestamp => {
            matches!(logged, B::Timestamp { fsp: n } if u32::from(n) == fsp) || logged == B::OldTimestamp
        }
        T::Char | T::Binary | T::Uuid | T::Inet4 | T::Inet6 => matches!(logged, B::Char { .. }),
        T::VarChar if may_be_text(column) && matches!(logged, B::Blob { .. } | B::BlobCompressed { .. }) => {
            true
        }
        T::VarChar | T::VarBinary => matches!(logged, B::VarChar { .. } | B::VarCharCompressed { .. }),
        T::TinyBlob
        | T::Blob
        | T::MediumBlob
        | T::LongBlob
        | T::TinyText
        | T::Text
        | T::MediumText
        | T::LongText
        | T::Xml => matches!(logged, B::Blob { .. } | B::BlobCompressed { .. }),
        T::Enum => matches!(logged, B::Enum { .. }),
        T::Set => matches!(logged, B::Set { .. }),
        // MariaDB stores JSON as LONGTEXT.
        T::Json => matches!(logged, B::Json { .. } | B::Blob { .. } | B::BlobCompressed { .. }),
        T::Geometry => matches!(logged, B::Geometry { .. }),
        // MariaDB keeps vectors as VARBINARY or BLOB.
        T::Vector => matches!(logged, B::Vector { .. } | B::Blob { .. } | B::VarChar { .. }),
    }
}
