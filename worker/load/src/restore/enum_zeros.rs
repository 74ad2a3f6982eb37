//! Counts ENUM values with index 0 in a dump. A server without strict mode stores index 0 for an invalid
//! value, and a strict server rejects it.
use dm_schema::{TableModel, TypeKind};

use super::statements::{LexerState, starts_with_keyword};

/// The literals that mean index 0 in a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ZeroLiteral {
    NotEnum,
    /// Both `0` and `''`.
    NumberOrEmpty,
    /// Only `0`, because `''` is a member.
    Number,
}

impl ZeroLiteral {
    fn matches(self, value: &[u8]) -> bool {
        match self {
            Self::NotEnum => false,
            Self::NumberOrEmpty => matches!(value, b"0" | b"''" | b"\"\""),
            Self::Number => value == b"0",
        }
    }
}

/// Counts the ENUM values with index 0 in the statements of one table.
pub(super) struct EnumZeroCounter<'m> {
    model: &'m TableModel,
    has_enum: bool,
}

impl<'m> EnumZeroCounter<'m> {
    pub(super) fn new(model: &'m TableModel) -> Self {
        Self { model, has_enum: model.columns.iter().any(|c| c.ty.kind == TypeKind::Enum) }
    }

    /// Counts the ENUM values with index 0 in `rest`, the part of an `INSERT` after the table name.
    pub(super) fn count(&self, rest: &[u8]) -> u64 {
        if !self.has_enum {
            return 0;
        }

        // The statement's column list comes first, if it has one. The rows follow the keyword VALUES.
        let mut columns = Vec::new();
        let mut is_in_values = false;
        let mut state = LexerState::default();
        let mut last = 0;
        let mut depth = 0_u32;
        // The start of the current item of a parenthesised list, and its position in that list.
        let mut item_start = 0;
        let mut column = 0;
        let mut count = 0;

        for (at, &byte) in rest.iter().enumerate() {
            if state == LexerState::Plain {
                match byte {
                    b'(' => {
                        depth += 1;
                        if depth == 1 {
                            item_start = at + 1;
                            column = 0;
                        }
                    }
                    b',' | b')' if depth == 1 => {
                        let item = rest[item_start..at].trim_ascii();
                        if !is_in_values {
                            columns.push(self.zero_literal(item));
                        } else if columns.get(column).is_some_and(|zero| zero.matches(item)) {
                            count += 1;
                        }

                        item_start = at + 1;
                        column += 1;
                        if byte == b')' {
                            depth -= 1;
                        }
                    }
                    b')' => depth = depth.saturating_sub(1),
                    b'V' | b'v' if depth == 0 && !is_in_values => {
                        is_in_values = starts_with_keyword(&rest[at..], b"VALUES");
                        if columns.is_empty() {
                            let written = self.model.columns.iter().filter(|c| !c.is_generated());
                            columns = written.map(|c| self.zero_literal(c.name.as_bytes())).collect();
                        }
                    }
                    _ => {}
                }
            }
            state = state.step(byte, last);
            last = byte;
        }
        count
    }

    /// Returns which literals mean index 0 in the column `name`, which may be quoted.
    fn zero_literal(&self, name: &[u8]) -> ZeroLiteral {
        let name = String::from_utf8_lossy(name);
        let name = match name.strip_prefix('`').and_then(|n| n.strip_suffix('`')) {
            Some(quoted) => quoted.replace("``", "`"),
            None => name.into_owned(),
        };
        match self.model.column(&name) {
            Some(column) if column.ty.kind == TypeKind::Enum => {
                let empty = column.ty.labels.iter().any(|label| label.trim_end().is_empty());
                if empty { ZeroLiteral::Number } else { ZeroLiteral::NumberOrEmpty }
            }
            _ => ZeroLiteral::NotEnum,
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_schema::{SqlMode, TableDefaults};

    use super::*;

    #[test]
    fn invalid_enum_values_are_counted() {
        let create =
            "CREATE TABLE t (a TEXT, e ENUM('x','y'), g INT AS (1), f ENUM('','0'), `q``q` ENUM('z'))";
        let model =
            TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap();
        let count = |text: &str| EnumZeroCounter::new(&model).count(text.as_bytes());
        assert_eq!(count(" VALUES ('','','',''),('0','x','0','z'),(0,0,0,0)"), 5);
        assert_eq!(count("(`q``q`,`a`,f)VALUES( '' ,'(\\'',''),\n(\"\",'',0)"), 3);
        assert_eq!(count(" VALUES (CONCAT('',''),1,'',NULL)"), 0);
    }
}
