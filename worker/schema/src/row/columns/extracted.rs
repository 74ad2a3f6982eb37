//! Extracted columns: target columns that a route fills with one constant per source table.
//!
//! The other modules see them as additional columns at the end of the source table, so keys that include them
//! need no special handling.

use dm_binlog::Value;

use super::{capacity::text_fits, fit::integer_bounds, plan::ColumnPlan};
use crate::{
    charset::{is_wide_charset, max_char_bytes},
    model::{Column, TableModel, TypeKind},
    row::{error::WriteError, values::literal::push_value},
};

/// A column of the target that the source does not have, with its value for all rows of one source table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExtractedColumn {
    /// The column's name.
    pub column: String,
    /// The concatenated capture groups.
    pub value: String,
    /// Whether the name did not match, in which case the value is empty.
    pub unmatched: bool,
}

/// The constant of an extracted column, in its binlog representation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ExtractedValue {
    Text(Vec<u8>),
    Int(i64),
    UInt(u64),
    Enum(u16),
}

impl ExtractedValue {
    pub(crate) fn value(&self) -> Value<'_> {
        match self {
            ExtractedValue::Text(bytes) => Value::Bytes(bytes),
            ExtractedValue::Int(n) => Value::Int(*n),
            ExtractedValue::UInt(n) => Value::UInt(*n),
            ExtractedValue::Enum(n) => Value::Enum(*n),
        }
    }

    pub(crate) fn push_literal(&self, out: &mut Vec<u8>, plan: &ColumnPlan) -> Result<(), WriteError> {
        Ok(push_value(out, plan, &self.value())?)
    }
}

/// Returns an error for each extracted column that a route cannot fill.
pub fn extracted_column_errors(
    source: &TableModel,
    target: &TableModel,
    extracted: &[ExtractedColumn],
) -> Vec<WriteError> {
    extracted.iter().filter_map(|e| resolve_extracted_column(source, target, e).err()).collect()
}

/// Returns the source table with the extracted columns appended, and their values.
pub(crate) fn append_extracted_columns(
    source: &TableModel,
    target: &TableModel,
    extracted: &[ExtractedColumn],
) -> Result<(TableModel, Vec<ExtractedValue>), WriteError> {
    let mut extended = source.clone();
    let mut values = Vec::with_capacity(extracted.len());
    for column in extracted {
        let (column, value) = resolve_extracted_column(source, target, column)?;
        extended.columns.push(column);
        values.push(value);
    }
    Ok((extended, values))
}

/// Returns the definition and the value of an extracted column. Fails if the source has the column, the
/// target lacks it, or the value does not fit.
fn resolve_extracted_column(
    source: &TableModel,
    target: &TableModel,
    extracted: &ExtractedColumn,
) -> Result<(Column, ExtractedValue), WriteError> {
    let error = |reason: String| WriteError::Extracted {
        table: target.name.quoted(),
        column: extracted.column.clone(),
        reason,
    };

    if source.column(&extracted.column).is_some() {
        return Err(error(format!("source table {} already has a column with this name", source.name)));
    }
    let column = target
        .column(&extracted.column)
        .ok_or_else(|| error("the target table has no such column".to_owned()))?;
    let value = convert_value(column, &extracted.value).map_err(|reason| {
        error(format!(
            "cannot store the value '{}' for source table {}: {reason}",
            extracted.value, source.name
        ))
    })?;

    // Use the target's definition for both sides, so that the value is written unchanged.
    Ok((Column { nullable: false, ..column.clone() }, value))
}

/// Converts extracted text to the column's type, or explains why the column cannot store it exactly.
fn convert_value(column: &Column, text: &str) -> Result<ExtractedValue, String> {
    let kind = column.ty.kind;
    if column.is_generated() {
        return Err("the column is generated".to_owned());
    }

    match kind {
        TypeKind::Char if text.ends_with(' ') => Err("CHAR removes trailing spaces".to_owned()),
        kind if kind.is_text() => convert_text(column, text),
        TypeKind::VarBinary => {
            let fits = column.ty.length.is_some_and(|n| text.len() <= n as usize);
            if fits {
                Ok(ExtractedValue::Text(text.into()))
            } else {
                Err("the column is too short".to_owned())
            }
        }
        kind if kind.is_integer() => convert_integer(column, text),
        TypeKind::Enum => {
            let position = column.ty.labels.iter().position(|label| label == text);
            let index = position.and_then(|n| u16::try_from(n + 1).ok());
            index.map(ExtractedValue::Enum).ok_or_else(|| "the value is not a member of the ENUM".to_owned())
        }
        kind => Err(format!("columns of type {} are not supported", format!("{kind:?}").to_uppercase())),
    }
}

/// Checks that extracted text fits the character set and length of a text column.
fn convert_text(column: &Column, text: &str) -> Result<ExtractedValue, String> {
    let charset = column.charset.as_deref().unwrap_or_default();
    let is_representable = match charset {
        "utf8mb4" => true,
        "utf8mb3" => text.chars().all(|c| u32::from(c) <= 0xFFFF),
        // The remaining character sets encode ASCII unchanged, unless they are wide.
        "" | "swe7" => false,
        other => text.is_ascii() && !is_wide_charset(other),
    };
    if !is_representable {
        return Err(format!(
            "the value is not supported in character set `{charset}`; change the column to utf8mb4"
        ));
    }

    let characters = text.chars().count() as u64;
    let bytes = if text.is_ascii() { characters } else { characters * max_char_bytes(charset) };
    if !text_fits(&column.ty, characters, bytes) {
        return Err("the column is too short".to_owned());
    }
    Ok(ExtractedValue::Text(text.into()))
}

/// Parses extracted text as an integer within the range of the column.
fn convert_integer(column: &Column, text: &str) -> Result<ExtractedValue, String> {
    let (min, max) = integer_bounds(&column.ty);
    let number: i128 = text.parse().map_err(|_| "the value is not an integer".to_owned())?;
    if number < min || number > max {
        return Err(format!("the range of the column is {min} to {max}"));
    }

    let value = if column.ty.unsigned {
        u64::try_from(number).map(ExtractedValue::UInt)
    } else {
        i64::try_from(number).map(ExtractedValue::Int)
    };
    value.map_err(|_| format!("the range of the column is {min} to {max}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ValueRules;
    use crate::model::TableDefaults;
    use crate::sql_mode::SqlMode;
    use crate::{ExecutionMode, LoadWriter, RowChange, RowWriter, RowWriterOptions, TokenMode};

    fn model(sql: &str) -> TableModel {
        TableModel::parse_create(sql, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
    }

    fn extracted(column: &str, value: &str) -> ExtractedColumn {
        ExtractedColumn { column: column.to_owned(), value: value.to_owned(), unmatched: false }
    }

    fn source() -> TableModel {
        model("CREATE TABLE t_1 (id INT PRIMARY KEY, v VARCHAR(9)) CHARSET=utf8mb4")
    }

    fn target() -> TableModel {
        model(
            "CREATE TABLE t (id INT, v VARCHAR(9), shard INT, src VARCHAR(9), PRIMARY KEY (id, shard, src)) CHARSET=utf8mb4",
        )
    }

    fn writer(shard: &str, src: &str) -> RowWriter {
        let columns = [extracted("Shard", shard), extracted("src", src)];
        let rules = ValueRules { extracted: columns.to_vec(), ..ValueRules::default() };
        RowWriter::with_rules(&source(), &target(), RowWriterOptions { merged: true }, &rules).unwrap()
    }

    #[test]
    fn extracted_values_appear_in_rows_and_conditions() {
        let w = writer("1", "s1");
        let before = w.convert_image(&[Some(Value::Int(7)), Some(Value::Bytes(b"a"))]);
        let after = w.convert_image(&[Some(Value::Int(7)), Some(Value::Bytes(b"b"))]);
        let sql = |change| {
            let mut out = Vec::new();
            w.write(&mut out, change).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(
            sql(RowChange::Insert { after: &after }),
            "INSERT INTO `d`.`t` (`id`,`v`,`shard`,`src`) VALUES (7,'b',1,'s1')"
        );
        let condition = "`id`=7 AND `shard`=1 AND `src`='s1' AND CAST(`v` AS BINARY)=CAST('a' AS BINARY) AND \
                         CAST(`src` AS BINARY)=CAST('s1' AS BINARY)";
        assert_eq!(
            sql(RowChange::Delete { before: &before }),
            format!("DELETE FROM `d`.`t` WHERE {condition}")
        );
        assert_eq!(
            sql(RowChange::Update { before: &before, after: &after }),
            format!("UPDATE `d`.`t` SET `id`=7,`v`='b',`shard`=1,`src`='s1' WHERE {condition}")
        );
    }

    #[test]
    fn rows_of_other_shards_do_not_conflict() {
        let tokens = |w: &RowWriter| {
            let (row, mut out) = (w.convert_image(&[Some(Value::Int(7)), Some(Value::Null)]), Vec::new());
            w.conflict_tokens(RowChange::Insert { after: &row }, &mut out).unwrap();
            out
        };
        let (one, two) = (writer("1", "s1"), writer("2", "s1"));
        assert_eq!(*one.token_mode(), TokenMode::Keys);
        assert_eq!(tokens(&one), tokens(&one.clone()));
        assert_ne!(tokens(&one), tokens(&two));
    }

    #[test]
    fn the_load_writes_extracted_columns_without_selecting_them() {
        let columns = [extracted("shard", "-3"), extracted("src", "it's")];
        let rules = ValueRules { extracted: columns.to_vec(), ..ValueRules::default() };
        let load = LoadWriter::with_rules(&source(), &target(), &rules).unwrap();
        assert_eq!(load.select_list(), "`id`,`v`");
        let mut out = Vec::new();
        load.push_insert_header(&mut out);
        load.push_row(&mut out, true, &[Some("1"), None]).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "INSERT INTO `d`.`t` (`id`,`v`,`shard`,`src`) VALUES (1,NULL,-3,'it\\'s')"
        );
        assert_eq!(load.execution_mode(load.strict_mode_needs(&[Some("1"), None])), ExecutionMode::default());
    }

    #[test]
    fn values_that_do_not_fit_are_rejected() {
        let target = model(
            "CREATE TABLE t (id INT, v VARCHAR(9), a TINYINT UNSIGNED, b VARCHAR(2), c CHAR(3), d ENUM('x','y'), e DATE, f \
             VARCHAR(9) CHARACTER SET latin1, g INT AS (id), h VARBINARY(2)) CHARSET=utf8mb4",
        );
        let ok = |column: &str, value: &str| {
            extracted_column_errors(&source(), &target, &[extracted(column, value)]).is_empty()
        };
        assert!(ok("a", "255") && !ok("a", "256") && !ok("a", "-1") && !ok("a", "") && !ok("a", "x"));
        assert!(ok("b", "\u{e4}\u{1f600}") && !ok("b", "abc") && ok("b", ""));
        assert!(ok("c", "ab") && !ok("c", "ab "));
        assert!(ok("d", "y") && !ok("d", "Y") && !ok("e", "2020-01-01"));
        assert!(ok("f", "abc") && !ok("f", "\u{e4}"));
        assert!(!ok("g", "1") && ok("h", "ab") && !ok("h", "abc"));
        // The column must exist on the target only.
        assert!(!ok("v", "1") && !ok("nothing", "1"));
    }
}
