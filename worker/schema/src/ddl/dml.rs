//! Finds the tables that DML in statement format modifies. Tables that it only reads are ignored.

use super::{input::ParserInput, names::parse_table_name};
use crate::{
    lex::{Cursor, tokenize_or_empty},
    name::TableName,
    sql_mode::SqlMode,
};

/// Keywords that can follow a table name and are not an alias.
const NON_ALIAS_KEYWORDS: [&str; 19] = [
    "SET",
    "WHERE",
    "ON",
    "USING",
    "JOIN",
    "INNER",
    "CROSS",
    "LEFT",
    "RIGHT",
    "NATURAL",
    "STRAIGHT_JOIN",
    "USE",
    "IGNORE",
    "FORCE",
    "FOR",
    "ORDER",
    "LIMIT",
    "PARTITION",
    "RETURNING",
];

/// A table in a statement, with its alias.
struct TableReference {
    table: TableName,
    alias: Option<String>,
}

/// Returns the tables that the DML statement at the cursor may modify, or an empty list if they cannot be
/// determined. Changes made by triggers and stored functions are not detected.
pub(super) fn modified_tables(source: &ParserInput<'_, '_>, c: &mut Cursor<'_, '_>) -> Vec<TableName> {
    parse_modified_tables(source, c).unwrap_or_default()
}

fn parse_modified_tables(source: &ParserInput<'_, '_>, c: &mut Cursor<'_, '_>) -> Option<Vec<TableName>> {
    if c.eat_word("WITH") {
        skip_common_table_expressions(c)?;
    }

    let one = |c: &mut Cursor<'_, '_>| Some(vec![parse_table_name(c, source.default_schema).ok()?.name]);
    if c.eat_any_word(&["INSERT", "REPLACE"]) {
        while c.eat_any_word(&["LOW_PRIORITY", "DELAYED", "HIGH_PRIORITY", "IGNORE"]) {}
        c.eat_word("INTO");
        return one(c);
    }
    if c.eat_word("LOAD") {
        while !c.eat_words(&["INTO", "TABLE"]) {
            c.take()?;
        }
        return one(c);
    }
    if c.eat_word("UPDATE") {
        while c.eat_any_word(&["LOW_PRIORITY", "IGNORE"]) {}
        let references = parse_table_references(source, c, "SET")?;
        return updated_tables(&references, c);
    }
    if c.eat_word("DELETE") {
        while c.eat_any_word(&["LOW_PRIORITY", "QUICK", "IGNORE", "HISTORY"]) {}
        return delete_targets(source, c);
    }
    None
}

/// Returns the lower-case names of the functions that a statement may call: every identifier before a
/// parenthesis.
pub fn called_functions(sql: &str, mode: SqlMode) -> Vec<String> {
    let tokens = tokenize_or_empty(sql, mode);
    let calls = tokens.windows(2).filter(|pair| pair[1].is_punct('('));
    calls.filter_map(|pair| pair[0].identifier()).map(|name| name.to_lowercase()).collect()
}

/// Skips the common table expressions after WITH: `[RECURSIVE] name [(...)] AS (...), ...`.
fn skip_common_table_expressions(c: &mut Cursor<'_, '_>) -> Option<()> {
    c.eat_word("RECURSIVE");
    loop {
        c.eat_identifier()?;
        if !c.skip_parens() || !c.eat_word("AS") || !c.is_punct('(') || !c.skip_parens() {
            return None;
        }
        if c.eat_word("CYCLE") {
            while !c.eat_word("RESTRICT") {
                c.take()?;
            }
        }
        if !c.eat_punct(',') {
            return Some(());
        }
    }
}

/// Parses the joined tables up to the keyword `end` or the end of the statement. Derived tables are skipped
/// because they cannot be modified.
fn parse_table_references(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
    end: &str,
) -> Option<Vec<TableReference>> {
    let mut found = Vec::new();
    let mut expects_table = true;
    while !c.at_end() && !c.is_word(end) {
        if !expects_table {
            if c.is_punct('(') {
                if !c.skip_parens() {
                    return None;
                }
                continue;
            }
            let next = c.take()?;
            expects_table = next.is_punct(',') || next.is_word("JOIN") || next.is_word("STRAIGHT_JOIN");
            continue;
        }

        if c.is_punct('(') {
            let query = ["SELECT", "WITH", "VALUES", "TABLE"];
            if c.peek_at(1).is_some_and(|t| query.iter().any(|w| t.is_word(w))) {
                expects_table = false;
            } else {
                c.take();
            }
            continue;
        }
        if c.eat_word("LATERAL") {
            expects_table = false;
            continue;
        }

        let table = parse_table_name(c, source.default_schema).ok()?.name;
        expects_table = false;
        if c.is_punct('(') {
            // This is a table function, such as JSON_TABLE.
            continue;
        }

        if c.eat_word("PARTITION") && !c.skip_parens() {
            return None;
        }
        let named = c.eat_word("AS") || !c.is_any_word(&NON_ALIAS_KEYWORDS);
        let alias = if named { c.eat_identifier().map(|a| a.into_owned()) } else { None };
        found.push(TableReference { table, alias });
    }
    Some(found)
}

/// Returns the tables whose columns a SET clause assigns: `SET a = ..., t.b = ..., s.t.c = ...`.
fn updated_tables(references: &[TableReference], c: &mut Cursor<'_, '_>) -> Option<Vec<TableName>> {
    if !c.eat_word("SET") {
        return None;
    }
    let mut changed = Vec::new();

    loop {
        let mut path = vec![c.eat_identifier()?.into_owned()];
        while c.eat_punct('.') {
            path.push(c.eat_identifier()?.into_owned());
        }
        path.pop();
        changed.extend(resolve_qualifier(references, &path)?);

        loop {
            if c.at_end() || c.is_any_word(&["WHERE", "ORDER", "LIMIT", "RETURNING"]) {
                changed.sort();
                changed.dedup();
                return Some(changed);
            }
            if c.eat_punct(',') {
                break;
            }
            if c.is_punct('(') {
                if !c.skip_parens() {
                    return None;
                }
            } else {
                c.take();
            }
        }
    }
}

/// Returns the tables from which a DELETE removes rows. Accepts `FROM t ...`, `t1, t2 FROM ...` and `FROM t1,
/// t2 USING ...`.
fn delete_targets(source: &ParserInput<'_, '_>, c: &mut Cursor<'_, '_>) -> Option<Vec<TableName>> {
    let from = c.eat_word("FROM");
    let start = c.index();
    let mut targets = Vec::new();
    loop {
        let mut path = vec![c.eat_identifier()?.into_owned()];
        while c.eat_punct('.') {
            if !c.eat_punct('*') {
                path.push(c.eat_identifier()?.into_owned());
            }
        }
        targets.push(path);
        if !c.eat_punct(',') {
            break;
        }
    }

    let has_joined_tables = c.eat_word(if from { "USING" } else { "FROM" });
    if !has_joined_tables {
        if !from {
            return None;
        }
        c.seek(start);
        return Some(vec![parse_table_name(c, source.default_schema).ok()?.name]);
    }

    let references = parse_table_references(source, c, "WHERE")?;
    let mut changed = Vec::new();
    for path in targets {
        changed.extend(resolve_qualifier(&references, &path)?);
    }
    changed.sort();
    changed.dedup();
    Some(changed)
}

/// Returns the tables to which a qualifier (`alias`, `table` or `schema.table`) may refer. An empty qualifier
/// matches all tables. Returns `None` if no table matches.
fn resolve_qualifier(references: &[TableReference], path: &[String]) -> Option<Vec<TableName>> {
    let same = |a: &str, b: &str| a.to_lowercase() == b.to_lowercase();
    let hit = |r: &&TableReference| match path {
        [] => true,
        [name] => same(r.alias.as_ref().unwrap_or(&r.table.table), name),
        [schema, table] => same(&r.table.schema, schema) && same(&r.table.table, table),
        _ => false,
    };
    let found: Vec<TableName> = references.iter().filter(hit).map(|r| r.table.clone()).collect();
    (!found.is_empty()).then_some(found)
}

#[cfg(test)]
mod tests {
    use crate::{
        SqlMode,
        ddl::{DdlKind, parse},
    };

    #[test]
    fn called_functions_are_found() {
        let sql = "INSERT INTO o.t VALUES (`o`.`F`(1), now(), 'g(1)')";
        assert_eq!(super::called_functions(sql, SqlMode::default()), ["values", "f", "now"]);
    }

    #[test]
    fn the_tables_that_a_statement_changes_are_found() {
        for (sql, want) in [
            (
                "INSERT INTO mysql.rds_heartbeat2(id, value) VALUES (1, 2) ON DUPLICATE KEY UPDATE value = 2",
                "mysql.rds_heartbeat2",
            ),
            ("insert low_priority ignore `o`.`t` SELECT * FROM d.m", "o.t"),
            ("INSERT t SET a = (SELECT MAX(b) FROM m)", "d.t"),
            (
                "REPLACE INTO percona.checksums (db, crc) SELECT 'd', COUNT(*) FROM d.m FORCE INDEX (x) WHERE a > 1",
                "percona.checksums",
            ),
            (
                "LOAD DATA LOCAL INFILE '/tmp/SQL_LOAD' REPLACE INTO TABLE `o`.`t` FIELDS TERMINATED BY ',' (a, b)",
                "o.t",
            ),
            (
                "UPDATE o.t SET a = a + 1, b = IF(a, 1, 2) WHERE c IN (SELECT a FROM d.m) ORDER BY a, b LIMIT 1",
                "o.t",
            ),
            ("UPDATE o.a JOIN d.m ON a.id = m.id SET a.v = m.v", "o.a"),
            ("UPDATE o.a AS x, d.m y SET x.v = y.v, x.w = 1", "o.a"),
            ("UPDATE o.a x LEFT JOIN (SELECT * FROM d.m) y USING (id) SET x.v = 1", "o.a"),
            ("UPDATE (o.a, o.b) JOIN d.m SET o.b.v = 1", "o.b"),
            // The text does not show which table has the column.
            ("UPDATE o.a, d.m SET v = 1", "d.m o.a"),
            (
                "WITH c AS (SELECT 1 AS id), e (i) AS (SELECT 2) UPDATE o.t, c SET t.v = 1 WHERE t.id = c.id",
                "o.t",
            ),
            ("DELETE FROM o.t WHERE a IN (SELECT a FROM m)", "o.t"),
            ("DELETE QUICK FROM t ORDER BY a, b LIMIT 3", "d.t"),
            ("DELETE x, o.b.* FROM o.a AS x JOIN o.b JOIN d.m WHERE 1", "o.a o.b"),
            ("DELETE FROM a.*, b USING o.a, o.b, m", "o.a o.b"),
            ("DELETE FROM o.t AS x WHERE x.a = 1", "o.t"),
            // These statements may modify any table.
            ("CALL o.p(1)", ""),
            ("SELECT o.f()", ""),
            ("DO o.f()", ""),
            ("DELETE x FROM o.a", ""),
            ("UPDATE JSON_TABLE('[]', '$' COLUMNS (a INT PATH '$')) j SET a = 1", ""),
        ] {
            let statement = parse(sql, SqlMode::default(), "d").unwrap().remove(0);
            assert_eq!(statement.kind, DdlKind::StatementDml, "{sql}");
            let found: Vec<String> =
                statement.tables.iter().map(|t| format!("{}.{}", t.schema, t.table)).collect();
            assert_eq!(found.join(" "), want, "{sql}");
        }
    }
}
