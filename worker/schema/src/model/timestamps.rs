//! Reproduces the attributes that servers add to TIMESTAMP columns implicitly.

use super::column::{Column, Generated};
use super::column_parser::parse_column;
use super::table::{TableDefaults, TableModel};
use super::types::TypeKind;
use crate::lex::{Cursor, tokenize};
use crate::sql_mode::SqlMode;

/// Returns the TIMESTAMP attributes that a canonical CREATE or ALTER TABLE implies, each with the byte offset
/// at which to insert it. `explicit` is the session's `explicit_defaults_for_timestamp`. If it is off,
/// TIMESTAMP columns are NOT NULL, and the first one is updated automatically.
///
/// `before` is the table being altered. Returns `None` if the statement cannot be applied to it.
pub fn implicit_timestamp_attributes(
    sql: &str,
    before: Option<&TableModel>,
    explicit: bool,
) -> Option<Vec<(usize, String)>> {
    let mode = SqlMode::default();
    let after = match before {
        Some(before) => {
            let mut after = before.clone();
            after.apply_alter(sql, mode).ok()?;
            after
        }
        None => TableModel::parse_create(sql, mode, "", &TableDefaults::default()).ok()?,
    };

    let first = after.columns.iter().find(|c| c.ty.kind == TypeKind::Timestamp);
    let tokens = tokenize(sql, mode).ok()?;

    let mut insertions = Vec::new();
    for at in (1..tokens.len()).filter(|at| tokens[*at].is_word("TIMESTAMP")) {
        let mut c = Cursor::at(&tokens, at - 1);
        // TIMESTAMP may also be an identifier or the prefix of a literal, so an occurrence is skipped unless it is the
        // type in a column definition.
        let Ok(definition) = parse_column(sql, &mut c, mode) else { continue };
        let end = c.index();
        let definition = definition.column;
        let Some(resulting) = after.column(&definition.name).filter(|c| c.ty.kind == TypeKind::Timestamp)
        else {
            continue;
        };

        c.seek(at + 1);
        c.skip_parens();
        let attributes = c.index();
        if definition.generated != Generated::No || has_null_attribute(&mut c, end) {
            continue;
        }

        let offset = tokens[attributes - 1].end;
        let text = if explicit {
            if resulting.nullable { " NULL".to_owned() } else { String::new() }
        } else {
            let is_first = first.is_some_and(|first| first.is_named(&definition.name));
            let precision = sql.get(tokens[at].end..offset).unwrap_or_default();
            legacy_timestamp_attributes(&definition, is_first, precision)
        };
        if !text.is_empty() {
            insertions.push((offset, text));
        }
    }
    Some(insertions)
}

/// Returns whether a NULL attribute occurs before token `end`. NOT NULL and DEFAULT NULL do not count.
fn has_null_attribute(c: &mut Cursor<'_, '_>, end: usize) -> bool {
    while c.index() < end {
        if c.eat_word("NULL") {
            return true;
        }
        if c.is_punct('(') {
            c.skip_parens();
        } else if c.eat_any_word(&["NOT", "DEFAULT"]) {
            c.eat_word("NULL");
        } else {
            c.take();
        }
    }
    false
}

/// Returns the attributes that the server adds to a TIMESTAMP column if `explicit_defaults_for_timestamp` is
/// off.
fn legacy_timestamp_attributes(definition: &Column, is_first: bool, precision: &str) -> String {
    let mut text = if definition.nullable { " NOT NULL".to_owned() } else { String::new() };
    if definition.default.is_none() {
        if is_first && !definition.on_update_now {
            text.push_str(&format!(
                " DEFAULT CURRENT_TIMESTAMP{precision} ON UPDATE CURRENT_TIMESTAMP{precision}"
            ));
        } else {
            text.push_str(" DEFAULT '0000-00-00 00:00:00'");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ddl::parse;

    fn with_explicit_attributes(sql: &str, before: Option<&str>, explicit: bool) -> String {
        let before = before.map(|create| {
            TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
        });
        let mut statement = parse(sql, SqlMode::default(), "d").unwrap().remove(0);
        let open = implicit_timestamp_attributes(statement.canonical(), before.as_ref(), explicit).unwrap();
        statement.insert_text(&open);
        // Table names can still be rewritten after the insertion.
        let renamed = statement.rewrite(|name| crate::TableName::new("e", &name.table));
        assert_eq!(renamed, statement.canonical().replace("`d`.", "`e`."));
        statement.canonical().to_owned()
    }

    #[test]
    fn implicit_attributes_are_made_explicit() {
        const NOW: &str = "NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP";
        const ZERO: &str = "NOT NULL DEFAULT '0000-00-00 00:00:00'";
        assert_eq!(
            with_explicit_attributes(
                "CREATE TABLE t (id INT, a TIMESTAMP COMMENT 'x', `b` TIMESTAMP(3), c TIMESTAMP NULL, d TIMESTAMP NOT NULL, \
                 e TIMESTAMP DEFAULT NOW(), timestamp TIMESTAMP ON UPDATE NOW(), g INT, FOREIGN KEY (g) REFERENCES p (id))",
                None,
                false
            ),
            format!(
                "CREATE TABLE `d`.`t` (id INT, a TIMESTAMP {NOW} COMMENT 'x', `b` TIMESTAMP(3) {ZERO}, c TIMESTAMP NULL, \
                 d TIMESTAMP DEFAULT '0000-00-00 00:00:00' NOT NULL, e TIMESTAMP NOT NULL DEFAULT NOW(), \
                 timestamp TIMESTAMP {ZERO} ON UPDATE NOW(), g INT, FOREIGN KEY (g) REFERENCES `d`.`p` (id))"
            )
        );
        let none = Some("CREATE TABLE t (id INT, timestamp DATETIME)");
        let one = Some("CREATE TABLE t (id INT, a TIMESTAMP NULL)");
        let add = "ALTER TABLE t ADD COLUMN b TIMESTAMP(6)";
        let now = "NOT NULL DEFAULT CURRENT_TIMESTAMP(6) ON UPDATE CURRENT_TIMESTAMP(6)";
        assert_eq!(
            with_explicit_attributes(add, none, false),
            format!("ALTER TABLE `d`.`t` ADD COLUMN b TIMESTAMP(6) {now}")
        );
        assert_eq!(
            with_explicit_attributes(add, one, false),
            format!("ALTER TABLE `d`.`t` ADD COLUMN b TIMESTAMP(6) {ZERO}")
        );
        let before = format!("{add} FIRST");
        assert_eq!(
            with_explicit_attributes(&before, one, false),
            format!("ALTER TABLE `d`.`t` ADD COLUMN b TIMESTAMP(6) {now} FIRST")
        );
        let change = "ALTER TABLE t CHANGE timestamp timestamp TIMESTAMP, DROP id";
        assert_eq!(
            with_explicit_attributes(change, none, false),
            format!("ALTER TABLE `d`.`t` CHANGE timestamp timestamp TIMESTAMP {NOW}, DROP id")
        );
    }

    #[test]
    fn a_session_with_explicit_defaults_means_null() {
        assert_eq!(
            with_explicit_attributes(
                "CREATE TABLE t (a TIMESTAMP, b TIMESTAMP, c TIMESTAMP NOT NULL, d TIMESTAMP PRIMARY KEY)",
                None,
                true
            ),
            "CREATE TABLE `d`.`t` (a TIMESTAMP NULL, b TIMESTAMP NULL, c TIMESTAMP NOT NULL, d TIMESTAMP PRIMARY KEY)"
        );
        let in_key = "CREATE TABLE t (a TIMESTAMP, PRIMARY KEY (a))";
        assert_eq!(
            with_explicit_attributes(in_key, None, true),
            "CREATE TABLE `d`.`t` (a TIMESTAMP, PRIMARY KEY (a))"
        );
    }
}
