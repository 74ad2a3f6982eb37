//! The value that existing rows get when a column is added.

use crate::lex::{Token, TokenKind, tokenize_or_empty};
use crate::model::{Column, TypeKind};
use crate::quote::{quote_identifier, quote_string};
use crate::sql_mode::SqlMode;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum InitialValue {
    Null,
    Value(String),
    /// The time of the statement.
    Now,
    /// The value differs between rows or cannot be determined.
    Unknown,
}

impl InitialValue {
    /// Returns the value that existing rows get when `column` is added.
    pub(crate) fn for_column(column: &Column) -> Self {
        let Some(text) = column.default.as_deref().map(str::trim) else {
            if column.nullable {
                return InitialValue::Null;
            }
            return match implicit_default(column) {
                Some(value) => InitialValue::from_literal(column, &value),
                None => InitialValue::Value(String::new()),
            };
        };

        let upper = text.to_ascii_uppercase();
        if upper == "NULL" {
            return InitialValue::Null;
        }
        if ["CURRENT_TIMESTAMP", "NOW(", "LOCALTIME"].iter().any(|now| upper.starts_with(now)) {
            return InitialValue::Now;
        }
        InitialValue::from_literal(column, text)
    }

    /// Normalises a DEFAULT literal, so that different spellings of one value compare as equal.
    fn from_literal(column: &Column, text: &str) -> Self {
        let bare = text.strip_prefix('(').and_then(|t| t.strip_suffix(')')).unwrap_or(text);
        let tokens = tokenize_or_empty(bare, SqlMode::default());
        let value = match tokens.as_slice() {
            [one] if one.is_word("TRUE") => "1".to_owned(),
            [one] if one.is_word("FALSE") => "0".to_owned(),
            [one] => match one.string_value() {
                Some(value) => value.into_owned(),
                None if one.kind == TokenKind::Word => return InitialValue::Unknown,
                None => binary_literal_to_decimal(one).unwrap_or_else(|| one.text.to_lowercase()),
            },
            [sign, number] if sign.is_punct('-') && number.kind == TokenKind::Number => {
                format!("-{}", number.text)
            }
            [introducer, value] if introducer.kind == TokenKind::Introducer => match value.string_value() {
                Some(value) => value.into_owned(),
                None => return InitialValue::Unknown,
            },
            _ => return InitialValue::Unknown,
        };

        InitialValue::Value(match column.ty.kind {
            // The zero date is the implicit default, which `for_column` represents by the empty string.
            TypeKind::Date | TypeKind::DateTime | TypeKind::Timestamp
                if value.chars().all(|c| "0-:. ".contains(c)) =>
            {
                String::new()
            }
            TypeKind::DateTime | TypeKind::Timestamp if value.len() == 10 => format!("{value} 00:00:00"),
            TypeKind::DateTime | TypeKind::Timestamp | TypeKind::Time if value.contains('.') => {
                value.trim_end_matches('0').trim_end_matches('.').to_owned()
            }
            kind if kind.has_charset() || kind.is_binary() => value,
            // An `f64` would make BIGINT and DECIMAL values equal that differ only in their last digits, so a long
            // number is compared as text.
            kind if !matches!(kind, TypeKind::Float | TypeKind::Double)
                && without_trailing_zeros(&value).len() > f64::DIGITS as usize =>
            {
                without_trailing_zeros(&value).to_owned()
            }
            // `1.50` is `1.5`.
            _ => value.parse::<f64>().map_or(value, |number| number.to_string()),
        })
    }

    /// Returns whether every row gets the same value, whenever the column is added.
    pub(crate) fn is_constant(&self) -> bool {
        matches!(self, Self::Null | Self::Value(_))
    }
}

/// Removes the zeros at the end of a decimal fraction. Returns any other text unchanged.
fn without_trailing_zeros(number: &str) -> &str {
    match number.split_once('.') {
        Some((_, fraction)) if fraction.bytes().all(|byte| byte.is_ascii_digit()) => {
            number.trim_end_matches('0').trim_end_matches('.')
        }
        _ => number,
    }
}

/// Converts a bit or hexadecimal literal to decimal, because servers print such literals in their own way.
fn binary_literal_to_decimal(token: &Token<'_>) -> Option<String> {
    let radix = match token.kind {
        TokenKind::Bit => 2,
        TokenKind::Hex => 16,
        _ => return None,
    };
    let digits = token.text.get(2..)?.trim_end_matches('\'');
    u64::from_str_radix(digits, radix).ok().map(|number| number.to_string())
}

/// Returns an SQL condition that is true if the column has its default value, or `None` if the default is not
/// a constant.
pub(crate) fn equals_default_condition(column: &Column) -> Option<String> {
    let name = quote_identifier(&column.name);
    let start = if column.is_generated() { InitialValue::Unknown } else { InitialValue::for_column(column) };
    Some(match (start, column.default.as_deref()) {
        (InitialValue::Null, _) => format!("{name} IS NULL"),
        // MySQL does not support DEFAULT() for an expression default, so the expression itself is compared.
        (InitialValue::Value(_), Some(text)) if text.starts_with('(') => format!("{name}={text}"),
        (InitialValue::Value(_), Some(_)) => format!("{name}=DEFAULT({name})"),
        _ => return None,
    })
}

/// Returns the implicit default of a NOT NULL column as a literal that is valid in every sql_mode, or `None`
/// if there is no such literal.
pub(crate) fn implicit_default(column: &Column) -> Option<String> {
    use TypeKind::*;
    Some(match column.ty.kind {
        TinyInt | SmallInt | MediumInt | Int | BigInt | Decimal | Float | Double | Year => "0".to_owned(),
        Bit => "b'0'".to_owned(),
        Char | VarChar | Binary | VarBinary | Set => "''".to_owned(),
        TinyText | Text | MediumText | LongText | TinyBlob | Blob | MediumBlob | LongBlob => {
            "('')".to_owned()
        }
        Enum => quote_string(column.ty.labels.first()?),
        Time => "'00:00:00'".to_owned(),
        _ => return None,
    })
}

/// Returns an arbitrary valid default for a target column that a shard has dropped.
pub(crate) fn placeholder_default(column: &Column) -> Option<String> {
    match column.ty.kind {
        TypeKind::Date => Some("'1970-01-02'".to_owned()),
        TypeKind::DateTime | TypeKind::Timestamp => Some("'1970-01-02 00:00:00'".to_owned()),
        _ => implicit_default(column),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TableModel;

    #[test]
    fn numeric_defaults_are_compared_exactly() {
        for (column_type, a, b, equal) in [
            ("BIGINT", "9223372036854775807", "9223372036854775806", false),
            ("DECIMAL(30,20)", "1.00000000000000000001", "1", false),
            ("DECIMAL(30,20)", "1.50000000000000000000", "'1.5'", true),
            ("DECIMAL(30,2)", "12345678901234567890.00", "12345678901234567890", true),
        ] {
            let sql = format!("CREATE TABLE t (a {column_type} DEFAULT {a}, b {column_type} DEFAULT {b})");
            let table = TableModel::parse_create(&sql, SqlMode::default(), "d", &Default::default()).unwrap();
            let [first, second] = [0, 1].map(|index| InitialValue::for_column(&table.columns[index]));
            assert_eq!(first.is_constant() && first == second, equal, "{sql}");
        }
    }
}
