//! Parses data types, including their legacy synonyms.

use super::{
    column::Column,
    error::ModelError,
    parse_helpers::{expect_punct, parse_name_or_string, syntax_error},
    types::TypeKind,
};
use crate::{
    charset::{normalise_charset, normalise_collation},
    lex::{Cursor, Token, TokenKind},
    sql_mode::SqlMode,
};

/// A placeholder for the `_bin` collation of a character set that is not known yet.
pub(super) const BINARY_COLLATION: &str = "_bin";

/// The type names that consist of one keyword.
const TYPE_KEYWORDS: [(&str, TypeKind); 63] = [
    ("TINYINT", TypeKind::TinyInt),
    ("INT1", TypeKind::TinyInt),
    ("BOOL", TypeKind::TinyInt),
    ("BOOLEAN", TypeKind::TinyInt),
    ("SMALLINT", TypeKind::SmallInt),
    ("INT2", TypeKind::SmallInt),
    ("MEDIUMINT", TypeKind::MediumInt),
    ("MIDDLEINT", TypeKind::MediumInt),
    ("INT3", TypeKind::MediumInt),
    ("INT", TypeKind::Int),
    ("INTEGER", TypeKind::Int),
    ("INT4", TypeKind::Int),
    ("BIGINT", TypeKind::BigInt),
    ("INT8", TypeKind::BigInt),
    ("DECIMAL", TypeKind::Decimal),
    ("DEC", TypeKind::Decimal),
    ("NUMERIC", TypeKind::Decimal),
    ("FIXED", TypeKind::Decimal),
    ("NUMBER", TypeKind::Decimal),
    ("FLOAT", TypeKind::Float),
    ("FLOAT4", TypeKind::Float),
    ("FLOAT8", TypeKind::Double),
    ("DOUBLE", TypeKind::Double),
    ("REAL", TypeKind::Double),
    ("BIT", TypeKind::Bit),
    ("YEAR", TypeKind::Year),
    ("DATE", TypeKind::Date),
    ("TIME", TypeKind::Time),
    ("DATETIME", TypeKind::DateTime),
    ("TIMESTAMP", TypeKind::Timestamp),
    ("CHAR", TypeKind::Char),
    ("CHARACTER", TypeKind::Char),
    ("NCHAR", TypeKind::Char),
    ("VARCHAR", TypeKind::VarChar),
    ("VARCHARACTER", TypeKind::VarChar),
    ("VARCHAR2", TypeKind::VarChar),
    ("NVARCHAR", TypeKind::VarChar),
    ("BINARY", TypeKind::Binary),
    ("VARBINARY", TypeKind::VarBinary),
    ("TINYBLOB", TypeKind::TinyBlob),
    ("BLOB", TypeKind::Blob),
    ("MEDIUMBLOB", TypeKind::MediumBlob),
    ("LONGBLOB", TypeKind::LongBlob),
    ("TINYTEXT", TypeKind::TinyText),
    ("TEXT", TypeKind::Text),
    ("MEDIUMTEXT", TypeKind::MediumText),
    ("LONGTEXT", TypeKind::LongText),
    ("ENUM", TypeKind::Enum),
    ("SET", TypeKind::Set),
    ("JSON", TypeKind::Json),
    ("GEOMETRY", TypeKind::Geometry),
    ("POINT", TypeKind::Geometry),
    ("LINESTRING", TypeKind::Geometry),
    ("POLYGON", TypeKind::Geometry),
    ("MULTIPOINT", TypeKind::Geometry),
    ("MULTILINESTRING", TypeKind::Geometry),
    ("MULTIPOLYGON", TypeKind::Geometry),
    ("GEOMETRYCOLLECTION", TypeKind::Geometry),
    ("VECTOR", TypeKind::Vector),
    ("INET4", TypeKind::Inet4),
    ("INET6", TypeKind::Inet6),
    ("UUID", TypeKind::Uuid),
    ("XMLTYPE", TypeKind::Xml),
];

/// Parses a data type into `column`, and returns whether the type is SERIAL.
pub(super) fn parse_data_type(
    c: &mut Cursor<'_, '_>,
    mode: SqlMode,
    column: &mut Column,
) -> Result<bool, ModelError> {
    // Skip a MariaDB qualifier, as in `mariadb_schema.date`.
    if c.peek_at(1).is_some_and(|t| t.is_punct('.')) {
        c.seek(c.index() + 2);
    }

    let national = c.eat_word("NATIONAL") || c.is_any_word(&["NCHAR", "NVARCHAR"]);
    if c.eat_word("SERIAL") {
        column.ty.kind = TypeKind::BigInt;
        column.ty.unsigned = true;
        return Ok(true);
    }
    if c.eat_word("GEOMCOLLECTION") {
        column.ty.kind = TypeKind::Geometry;
        return Ok(false);
    }
    if c.eat_word("LONG") {
        column.ty.kind = if c.eat_word("VARBINARY") { TypeKind::MediumBlob } else { TypeKind::MediumText };
        if !c.eat_any_word(&["VARCHAR", "VARCHARACTER"]) && c.eat_any_word(&["CHAR", "CHARACTER"]) {
            c.eat_word("VARYING");
        }
        parse_type_modifiers(c, column)?;
        return Ok(false);
    }

    let Some((word, mut kind)) = TYPE_KEYWORDS.iter().find(|(word, _)| c.is_word(word)).copied() else {
        return Err(syntax_error(c, "unknown data type"));
    };
    c.take();
    match word {
        "REAL" if mode.real_as_float() => kind = TypeKind::Float,
        "DOUBLE" => {
            c.eat_word("PRECISION");
        }
        "CHAR" | "CHARACTER" | "NCHAR" if c.eat_any_word(&["VARYING", "VARCHAR", "VARCHARACTER"]) => {
            kind = TypeKind::VarChar;
        }
        "BOOL" | "BOOLEAN" => column.ty.length = Some(1),
        _ => {}
    }
    column.ty.kind = kind;

    parse_type_parameters(c, column)?;
    if national {
        column.charset = Some("utf8mb3".to_owned());
    }
    parse_type_modifiers(c, column)?;
    Ok(false)
}

/// Returns the label of a member that is written as `X'..'` or `0x..`. If its bytes are not UTF-8, the label is their
/// digits after a replacement character.
fn hex_label(token: &Token<'_>) -> Option<String> {
    if token.kind != TokenKind::Hex {
        return None;
    }

    let digits = token.text.get(2..)?.trim_end_matches('\'');
    let digits = format!("{}{}", "0".repeat(digits.len() % 2), digits.to_ascii_lowercase());
    let byte = |at: usize| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let bytes = (0..digits.len()).step_by(2).map(byte).collect::<Option<Vec<_>>>()?;
    Some(String::from_utf8(bytes).unwrap_or_else(|_| format!("{}{digits}", char::REPLACEMENT_CHARACTER)))
}

/// Parses the optional length, scale or member list of a data type into `column`.
fn parse_type_parameters(c: &mut Cursor<'_, '_>, column: &mut Column) -> Result<(), ModelError> {
    if !c.eat_punct('(') {
        return Ok(());
    }
    let ty = &mut column.ty;
    if matches!(ty.kind, TypeKind::Enum | TypeKind::Set) {
        ty.labels = parse_members(c)?;
        return expect_punct(c, ')');
    }

    let number = |c: &mut Cursor<'_, '_>| -> Result<u64, ModelError> {
        c.eat_number().ok_or_else(|| syntax_error(c, "expected a number"))
    };
    let first = number(c)?;
    let second = if c.eat_punct(',') { Some(number(c)?) } else { None };
    expect_punct(c, ')')?;

    match ty.kind {
        TypeKind::Text => ty.kind = TypeKind::smallest_for_length(first, true),
        TypeKind::Blob => ty.kind = TypeKind::smallest_for_length(first, false),
        // FLOAT(p) is a precision in bits, not digits.
        TypeKind::Float if second.is_none() => {
            if first > 24 {
                ty.kind = TypeKind::Double;
            }
            return Ok(());
        }
        _ => {}
    }

    let narrow = |n: u64| u32::try_from(n).unwrap_or(u32::MAX);
    ty.length = Some(narrow(first));
    ty.decimals = second.map(narrow);
    Ok(())
}

/// Parses the members of an ENUM or SET, without the parentheses.
fn parse_members(c: &mut Cursor<'_, '_>) -> Result<Vec<String>, ModelError> {
    let mut labels = Vec::new();
    loop {
        if c.peek().is_some_and(|t| t.kind == TokenKind::Introducer) {
            c.take();
        }
        let label = c.peek().and_then(|t| t.string_value().or_else(|| hex_label(t).map(Into::into)));
        let Some(label) = label else { return Err(syntax_error(c, "expected an ENUM or SET member")) };
        c.take();
        labels.push(label.into_owned());

        if !c.eat_punct(',') {
            return Ok(labels);
        }
    }
}

/// Parses the modifiers that directly follow a data type, such as UNSIGNED or CHARACTER SET. The attribute
/// parser handles those that appear later.
fn parse_type_modifiers(c: &mut Cursor<'_, '_>, column: &mut Column) -> Result<(), ModelError> {
    loop {
        if c.eat_any_word(&["UNSIGNED", "ZEROFILL"]) {
            column.ty.unsigned = true;
        } else if c.eat_word("SIGNED") || c.eat_word("COMPRESSED") {
            if c.eat_punct('=') {
                c.take();
            }
        } else if c.eat_words(&["CHARACTER", "SET"]) || c.eat_word("CHARSET") || c.eat_words(&["CHAR", "SET"])
        {
            column.charset = Some(normalise_charset(&parse_name_or_string(c)?));
        } else if c.eat_word("COLLATE") {
            column.collation = Some(normalise_collation(&parse_name_or_string(c)?));
        } else if c.eat_word("ASCII") {
            column.charset = Some("latin1".to_owned());
        } else if c.eat_word("UNICODE") {
            column.charset = Some("ucs2".to_owned());
        } else if c.eat_word("BYTE") {
            column.charset = Some("binary".to_owned());
        } else if column.ty.kind.has_charset() && c.eat_word("BINARY") {
            // BINARY selects the `_bin` collation of a character set that is resolved later.
            column.collation = Some(BINARY_COLLATION.to_owned());
        } else {
            break;
        }
    }

    if column.charset.as_deref() == Some("binary") {
        convert_to_binary_type(column);
    }
    Ok(())
}

/// Converts a column with `CHARACTER SET binary` to the corresponding binary type, such as CHAR(5) to
/// BINARY(5).
pub(super) fn convert_to_binary_type(column: &mut Column) {
    use TypeKind::*;
    column.ty.kind = match column.ty.kind {
        Char => Binary,
        VarChar => VarBinary,
        TinyText => TinyBlob,
        Text => Blob,
        MediumText => MediumBlob,
        LongText => LongBlob,
        _ => {
            // ENUM and SET keep their type.
            column.collation = Some("binary".to_owned());
            return;
        }
    };
    column.charset = None;
    column.collation = None;
}
