//! Formats a table model as a CREATE TABLE statement.

use super::column::{Column, Generated};
use super::key::{ForeignKey, Key, KeyPart};
use super::table::TableModel;
use super::types::TypeKind;
use crate::lex::{Cursor, LexError, tokenize};
use crate::quote::quote_identifier;
use crate::sql_mode::SqlMode;

/// Formats a statement on one line and removes its comments. The content of executable comments is kept.
pub fn format_on_one_line(sql: &str, mode: SqlMode) -> Result<String, LexError> {
    let tokens = tokenize(sql, mode)?;
    Ok(Cursor::new(&tokens).text(0, tokens.len()))
}

impl TableModel {
    /// Returns a one-line CREATE TABLE that [`TableModel::parse_create`] can parse. It omits comments, CHECK
    /// constraints and partitioning, which do not affect rows.
    pub fn to_create(&self) -> String {
        let columns = self.columns.iter().map(format_column);
        let keys = self.keys.iter().map(format_key);
        let foreign = self.foreign_keys.iter().map(format_foreign_key);
        let lines: Vec<String> = columns.chain(keys).chain(foreign).collect();
        let mut text = format!("CREATE TABLE {} ({})", self.name.quoted(), lines.join(", "));

        if let Some(engine) = &self.engine {
            text.push_str(&format!(" ENGINE={engine}"));
        }
        if let Some(charset) = &self.charset {
            text.push_str(&format!(" DEFAULT CHARSET={charset}"));
        }
        if let Some(collation) = &self.collation {
            text.push_str(&format!(" COLLATE={collation}"));
        }
        if self.system_versioned {
            text.push_str(" WITH SYSTEM VERSIONING");
        }
        text
    }
}

impl Column {
    /// Returns the column definition as in CREATE TABLE, without its comment.
    pub(crate) fn definition(&self) -> String {
        format_column(self)
    }
}

fn format_column(column: &Column) -> String {
    let mut text = format!("{} {}", quote_identifier(&column.name), format_data_type(column));
    column.push_charset(&mut text);

    match column.generated {
        Generated::No => {}
        Generated::Virtual => text.push_str(&format!(" GENERATED ALWAYS AS {} VIRTUAL", column.expression.0)),
        Generated::Stored => text.push_str(&format!(" GENERATED ALWAYS AS {} STORED", column.expression.0)),
        Generated::RowPeriod => text.push_str(&format!(" GENERATED ALWAYS AS {}", column.expression.0)),
    }

    if !column.nullable && column.generated != Generated::RowPeriod {
        text.push_str(" NOT NULL");
    } else if column.nullable && !column.is_generated() && !column.auto_increment {
        text.push_str(" NULL");
    }

    if let Some(default) = &column.default {
        text.push_str(&format!(" DEFAULT {default}"));
    }
    if column.on_update_now {
        let precision = column.ty.length.filter(|n| *n > 0).map(|n| format!("({n})")).unwrap_or_default();
        text.push_str(&format!(" ON UPDATE CURRENT_TIMESTAMP{precision}"));
    }
    if column.auto_increment {
        // AUTO_INCREMENT implies NOT NULL unless NULL follows it.
        text.push_str(if column.nullable { " AUTO_INCREMENT NULL" } else { " AUTO_INCREMENT" });
    }
    if column.invisible {
        text.push_str(" INVISIBLE");
    }
    text
}

pub(crate) fn format_data_type(column: &Column) -> String {
    let ty = &column.ty;
    let name = match ty.kind {
        TypeKind::Geometry if !column.type_keyword.0.is_empty() => column.type_keyword.0.to_ascii_uppercase(),
        kind => kind.name().to_owned(),
    };
    let parameters = ty.format_parameters();
    let unsigned = if ty.unsigned { " UNSIGNED" } else { "" };
    format!("{name}{parameters}{unsigned}")
}

/// Formats an index as in CREATE TABLE.
pub fn format_key(key: &Key) -> String {
    let part = |part: &KeyPart| {
        let mut text = match (&part.column, part.prefix) {
            (Some(column), Some(prefix)) => format!("{}({prefix})", quote_identifier(column)),
            (Some(column), None) => quote_identifier(column),
            (None, _) => part.expression.0.clone(),
        };
        if part.descending {
            text.push_str(" DESC");
        }
        text
    };
    let parts: Vec<String> = key.parts.iter().map(part).collect();

    let kind = match key {
        Key { primary: true, .. } => return format!("PRIMARY KEY ({})", parts.join(",")),
        Key { unique: true, .. } => "UNIQUE ".to_owned(),
        Key { special: true, keyword, .. } => format!("{} ", keyword.0.to_ascii_uppercase()),
        _ => String::new(),
    };
    format!("{kind}KEY {} ({})", quote_identifier(&key.name), parts.join(","))
}

/// Formats a foreign key as in CREATE TABLE.
pub fn format_foreign_key(key: &ForeignKey) -> String {
    let name = key.name.as_ref().map(|n| format!("CONSTRAINT {} ", quote_identifier(n))).unwrap_or_default();
    let columns: Vec<String> = key.columns.iter().map(|c| quote_identifier(c)).collect();
    let schema = key.parent_schema.as_ref().map(|s| format!("{}.", quote_identifier(s))).unwrap_or_default();
    let parent = quote_identifier(&key.parent_table);
    format!("{name}FOREIGN KEY ({}) REFERENCES {schema}{parent} {}", columns.join(","), key.reference_tail.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::TableDefaults;

    fn read(sql: &str) -> TableModel {
        TableModel::parse_create(sql, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
    }

    #[test]
    fn an_altered_table_round_trips_as_one_statement() {
        let mut model = read(
            "CREATE TABLE t (id INT UNSIGNED AUTO_INCREMENT PRIMARY KEY, a VARCHAR(10) DEFAULT 'it''s', p POINT NOT NULL, \
             c INT AS (id *\n 2) STORED, ts TIMESTAMP(3) NULL ON UPDATE NOW(3), SPATIAL KEY (p), KEY `x y` (a(3) DESC)) \
             ENGINE=InnoDB CHARSET latin1",
        );
        let changes = "ALTER TABLE t CHANGE a b VARCHAR(20), ADD e ENUM('x','y\\n') NOT NULL, ADD UNIQUE (b, id), \
                       DEFAULT CHARSET utf8mb4 COLLATE utf8mb4_bin, ADD CONSTRAINT f FOREIGN KEY (id) REFERENCES p (id) ON DELETE CASCADE";
        model.apply_alter(changes, SqlMode::default()).unwrap();
        let text = model.to_create();
        assert_eq!(
            text,
            "CREATE TABLE `d`.`t` (`id` INT UNSIGNED NOT NULL AUTO_INCREMENT, \
             `b` VARCHAR(20) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NULL, `p` POINT NOT NULL, \
             `c` INT GENERATED ALWAYS AS (id * 2) STORED, `ts` TIMESTAMP(3) NULL ON UPDATE CURRENT_TIMESTAMP(3), \
             `e` ENUM('x','y\\n') CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL, PRIMARY KEY (`id`), \
             SPATIAL KEY `p` (`p`), KEY `x y` (`b`(3) DESC), UNIQUE KEY `b` (`b`,`id`), \
             CONSTRAINT `f` FOREIGN KEY (`id`) REFERENCES `p` (id) ON DELETE CASCADE) \
             ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin"
        );
        assert_eq!(read(&text), model);
        assert_eq!(read(&text).to_create(), text);
    }

    #[test]
    fn one_line_format_keeps_strings_and_executable_comments() {
        let sql = "CREATE TABLE `t` (\n  `a` int -- first\n  DEFAULT 5,\n  `b` text COMMENT 'x  y'\n)\n/*!50100 PARTITION BY HASH (a) */";
        let line = format_on_one_line(sql, SqlMode::default()).unwrap();
        assert_eq!(
            line,
            "CREATE TABLE `t` ( `a` int DEFAULT 5, `b` text COMMENT 'x  y' ) PARTITION BY HASH (a)"
        );
    }
}
