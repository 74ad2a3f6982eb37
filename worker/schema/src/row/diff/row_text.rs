//! Lets the target format one of its rows as a list of assignments, so that the row need not leave the server.
//!
//! Each value is an SQL literal in UTF-8. A TIMESTAMP is in UTC.

use super::printable::hex_literal;
use crate::{Column, TypeKind, quote_identifier};

/// A shorter value stays even in a row that is too large.
const MAX_SHORT_VALUE_BYTES: usize = 1024;

/// Returns the expression for a row with these columns. See [`super::RowRepair::row_as_text`].
pub(super) fn row_expression(columns: &[Column], max_bytes: usize) -> String {
    let length = |column: &Column| format!("IFNULL(LENGTH({}),0)", quote_identifier(&column.name));
    let row_bytes = Vec::from_iter(columns.iter().filter(|column| may_be_long(column)).map(length)).join("+");

    let assignments = columns.iter().map(|column| {
        let name = quote_identifier(&column.name);
        let mut value = format!("CAST({} AS BINARY)", literal_expression(column));
        if may_be_long(column) {
            value = format!(
                "IF(LENGTH({name})>{MAX_SHORT_VALUE_BYTES} AND {row_bytes}>{max_bytes},\
                 CAST(CONCAT('/* ',LENGTH({name}),' bytes */') AS BINARY),{value})"
            );
        }
        format!("CONCAT({},IFNULL({value},'NULL'))", hex_literal(format!("{name}=").as_bytes()))
    });
    format!("CONCAT_WS(', ',{})", Vec::from_iter(assignments).join(","))
}

fn may_be_long(column: &Column) -> bool {
    let kind = column.ty.kind;
    kind.is_text_or_blob() || matches!(kind, TypeKind::Json | TypeKind::Geometry | TypeKind::Vector)
}

/// Returns the expression for the literal of a column's value. It is NULL or 'NULL' for NULL.
fn literal_expression(column: &Column) -> String {
    let name = quote_identifier(&column.name);
    // The constants are the prefix and the quotes of a hexadecimal literal.
    let as_hex = format!("CONCAT(X'5827',HEX(CAST({name} AS BINARY)),X'27')");
    let as_text = format!("QUOTE(CONVERT({name} USING utf8mb4))");
    match (column.ty.kind, column.charset.as_deref()) {
        (TypeKind::Bit, _) => format!("CONCAT({name}+0)"),
        // A server prints only six digits of a FLOAT, so the addition converts it to a DOUBLE.
        (TypeKind::Float, _) => format!("CONCAT({name}+0e0)"),
        (TypeKind::Double | TypeKind::Decimal, _) => format!("CONCAT({name})"),
        (kind, _) if kind.is_integer() => format!("CONCAT({name})"),
        // CONVERT_TZ returns NULL for a zero date, so IFNULL falls back to the unconverted text.
        (TypeKind::Timestamp, _) => {
            format!("QUOTE(IFNULL(CONCAT(CONVERT_TZ({name},@@time_zone,'+00:00')),CONCAT({name})))")
        }
        (kind, _) if kind.is_binary() || matches!(kind, TypeKind::Geometry | TypeKind::Vector) => as_hex,
        // Character sets other than UTF-8 and latin1 can have codes without a Unicode character, so a value that does
        // not survive the conversion to utf8mb4 and back is written in hexadecimal.
        (_, Some(charset)) if !charset.starts_with("utf8") && charset != "latin1" => format!(
            "IF(CAST(CONVERT(CONVERT({name} USING utf8mb4) USING {charset}) AS BINARY)=CAST({name} AS BINARY),\
             CAST({as_text} AS BINARY),CONCAT('_{charset} ',{as_hex}))"
        ),
        _ => as_text,
    }
}
