//! Classifies the statements that are not replicated, and the statements that must stop the task.

use super::canonical::{Splicer, plain};
use super::names::table_name;
use super::source::Source;
use super::statement::{DdlClass, DdlKind, DdlStatement, Sequences};
use crate::lex::{Cursor, Token};

/// The keywords and descriptions of the objects that are not replicated: DM's list, and the objects of newer
/// servers.
const SKIPPED_OBJECTS: [(&str, &str); 22] = [
    ("VIEW", "view"),
    ("TRIGGER", "trigger"),
    ("PROCEDURE", "stored procedure"),
    ("FUNCTION", "stored function"),
    ("EVENT", "event"),
    ("USER", "user"),
    ("ROLE", "role"),
    ("SERVER", "server"),
    ("TABLESPACE", "tablespace"),
    ("LOGFILE", "tablespace"),
    ("UNDO", "tablespace"),
    ("RESOURCE", "resource group"),
    ("SPATIAL", "spatial reference system"),
    ("PACKAGE", "package"),
    ("LIBRARY", "library"),
    ("INSTANCE", "instance"),
    ("CATALOG", "catalog"),
    ("STATISTICS", "statistics"),
    ("PREPARE", "prepared statement"),
    ("MASKING", "masking policy"),
    ("PUBLIC", "synonym"),
    ("LOADABLE", "loadable function"),
];

/// Classifies a CREATE, ALTER, DROP or RENAME of an object other than a permanent table, an index or a
/// database.
pub(super) fn object(source: &Source<'_, '_>, c: &mut Cursor<'_, '_>, verb: &str) -> DdlStatement {
    if c.is_any_word(&["TEMPORARY"]) {
        let mut after = c.clone();
        after.take();
        if after.is_any_word(&["TABLE", "TABLES", "SEQUENCE"]) {
            return plain(DdlKind::Skip("temporary table"), source.sql);
        }
    }
    // Clauses such as ALGORITHM, DEFINER and SQL SECURITY may precede the keyword of the object.
    for ahead in 0..24 {
        let Some(token) = c.peek_at(ahead) else { break };
        if token.is_word("SEQUENCE") {
            c.go_to(c.index() + ahead + 1);
            return sequence(source, c, verb);
        }
        if let Some((_, what)) = SKIPPED_OBJECTS.iter().find(|(word, _)| token.is_word(word)) {
            return plain(DdlKind::Skip(what), source.sql);
        }
    }
    unknown(source)
}

/// Builds a statement of unknown kind, with quoting that does not depend on the event's `sql_mode`.
pub(super) fn unknown(source: &Source<'_, '_>) -> DdlStatement {
    Splicer::new(source).build(DdlKind::Unknown, DdlClass::Neither)
}

/// Parses CREATE or ALTER SEQUENCE as table DDL, because the values of a sequence arrive as row events of a
/// table.
fn sequence(source: &Source<'_, '_>, c: &mut Cursor<'_, '_>, verb: &str) -> DdlStatement {
    let creates = verb == "CREATE";
    let replaces = source.tokens.get(1).is_some_and(|t| t.is_word("OR"));
    let if_exists = !creates && c.eat_words(&["IF", "EXISTS"]);
    let if_not_exists = creates && c.eat_words(&["IF", "NOT", "EXISTS"]);
    let Ok(named) = table_name(c, source.default_schema) else { return unknown(source) };
    let mut splicer = Splicer::new(source);
    splicer.name(named.start, named.end, named.name);
    let mut statement = match creates {
        true if replaces => splicer.build(DdlKind::CreateTable, DdlClass::Repeatable),
        true => splicer.build(DdlKind::CreateTable, DdlClass::Decidable),
        false => splicer.build(DdlKind::AlterTable, DdlClass::Repeatable),
    };
    (statement.if_exists, statement.if_not_exists) = (if_exists, if_not_exists);
    statement.sequences = Sequences::Subject;
    statement
}

/// Classifies a statement that is neither DDL nor transaction control by its first keyword.
pub(super) fn other(first: &Token<'_>, c: &Cursor<'_, '_>) -> DdlKind {
    match first.text.to_ascii_uppercase().as_str() {
        "INSERT" | "UPDATE" | "DELETE" | "REPLACE" | "LOAD" | "CALL" | "SELECT" | "DO" | "WITH" | "TABLE"
        | "VALUES" | "EXECUTE" => DdlKind::StatementDml,
        "GRANT" | "REVOKE" => DdlKind::Skip("grant"),
        "FLUSH" => DdlKind::Skip("flush"),
        "ANALYZE" | "OPTIMIZE" | "REPAIR" | "CHECK" | "CHECKSUM" => DdlKind::Skip("table maintenance"),
        "INSTALL" | "UNINSTALL" => DdlKind::Skip("plugin or component"),
        "SET" if c.is_any_word(&["PASSWORD", "ROLE", "DEFAULT", "RESOURCE"]) => DdlKind::Skip("user"),
        "SET" => DdlKind::Unsupported("SET statement"),
        "EXCHANGE" | "IMPORT" => DdlKind::Unsupported("import of table files"),
        _ => DdlKind::Unknown,
    }
}
