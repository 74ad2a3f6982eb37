//! Classifies the statements that are not replicated, and the statements that must stop the task.

use super::{
    canonical::{Splicer, verbatim_statement},
    input::ParserInput,
    names::parse_table_name,
    statement::{DdlClass, DdlKind, DdlStatement, SequenceUse, SkipReason, StoredObject, UnsupportedFeature},
};
use crate::lex::{Cursor, Token};

/// The keywords of the objects that are not replicated: DM's list, and the objects of newer
/// servers.
const SKIPPED_OBJECTS: [(&str, SkipReason); 22] = [
    ("VIEW", SkipReason::StoredObject(StoredObject::View)),
    ("TRIGGER", SkipReason::StoredObject(StoredObject::Trigger)),
    ("PROCEDURE", SkipReason::StoredObject(StoredObject::Procedure)),
    ("FUNCTION", SkipReason::StoredObject(StoredObject::Function)),
    ("EVENT", SkipReason::StoredObject(StoredObject::Event)),
    ("USER", SkipReason::Other("user")),
    ("ROLE", SkipReason::Other("role")),
    ("SERVER", SkipReason::Other("server")),
    ("TABLESPACE", SkipReason::Other("tablespace")),
    ("LOGFILE", SkipReason::Other("tablespace")),
    ("UNDO", SkipReason::Other("tablespace")),
    ("RESOURCE", SkipReason::Other("resource group")),
    ("SPATIAL", SkipReason::Other("spatial reference system")),
    ("PACKAGE", SkipReason::StoredObject(StoredObject::Package)),
    ("LIBRARY", SkipReason::Other("library")),
    ("INSTANCE", SkipReason::Other("instance")),
    ("CATALOG", SkipReason::Other("catalog")),
    ("STATISTICS", SkipReason::Other("statistics")),
    ("PREPARE", SkipReason::Other("prepared statement")),
    ("MASKING", SkipReason::Other("masking policy")),
    ("PUBLIC", SkipReason::Other("synonym")),
    ("LOADABLE", SkipReason::StoredObject(StoredObject::Function)),
];

/// Classifies a CREATE, ALTER, DROP or RENAME of an object other than a permanent table, an index or a
/// database.
pub(super) fn parse_other_object(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
    verb: &str,
) -> DdlStatement {
    if c.is_any_word(&["TEMPORARY"]) {
        let mut after = c.clone();
        after.take();
        if after.is_any_word(&["TABLE", "TABLES", "SEQUENCE"]) {
            return verbatim_statement(DdlKind::Skip(SkipReason::Other("temporary table")), source.sql);
        }
    }

    // Clauses such as ALGORITHM, DEFINER and SQL SECURITY may precede the keyword of the object.
    for ahead in 0..24 {
        let Some(token) = c.peek_at(ahead) else { break };
        if token.is_word("SEQUENCE") {
            c.seek(c.index() + ahead + 1);
            return parse_sequence(source, c, verb);
        }
        if let Some((_, reason)) = SKIPPED_OBJECTS.iter().find(|(word, _)| token.is_word(word)) {
            return verbatim_statement(DdlKind::Skip(*reason), source.sql);
        }
    }
    unknown_statement(source)
}

/// Builds a statement of unknown kind, with quoting that does not depend on the event's `sql_mode`.
pub(super) fn unknown_statement(source: &ParserInput<'_, '_>) -> DdlStatement {
    Splicer::new(source).build(DdlKind::Unknown, DdlClass::Neither)
}

/// Parses CREATE or ALTER SEQUENCE as table DDL, because the values of a sequence arrive as row events of a
/// table.
fn parse_sequence(source: &ParserInput<'_, '_>, c: &mut Cursor<'_, '_>, verb: &str) -> DdlStatement {
    let creates = verb == "CREATE";
    let replaces = source.tokens.get(1).is_some_and(|t| t.is_word("OR"));
    let if_exists = !creates && c.eat_words(&["IF", "EXISTS"]);
    let if_not_exists = creates && c.eat_words(&["IF", "NOT", "EXISTS"]);
    let Ok(named) = parse_table_name(c, source.default_schema) else { return unknown_statement(source) };

    let mut splicer = Splicer::new(source);
    splicer.replace_name(named.start, named.end, named.name);
    let (kind, class) = if !creates {
        (DdlKind::AlterTable, DdlClass::Repeatable)
    } else if replaces {
        (DdlKind::CreateTable, DdlClass::Repeatable)
    } else {
        (DdlKind::CreateTable, DdlClass::Decidable)
    };

    let mut statement = splicer.build(kind, class);
    statement.if_exists = if_exists;
    statement.if_not_exists = if_not_exists;
    statement.sequences = SequenceUse::Subject;
    statement
}

/// Classifies a statement that is neither DDL nor transaction control by its first keyword.
pub(super) fn classify_by_first_keyword(first: &Token<'_>, c: &Cursor<'_, '_>) -> DdlKind {
    match first.text.to_ascii_uppercase().as_str() {
        "INSERT" | "UPDATE" | "DELETE" | "REPLACE" | "LOAD" | "CALL" | "SELECT" | "DO" | "WITH" | "TABLE"
        | "VALUES" | "EXECUTE" => DdlKind::StatementDml,
        "GRANT" | "REVOKE" => DdlKind::Skip(SkipReason::Other("grant")),
        "FLUSH" => DdlKind::Skip(SkipReason::Other("flush")),
        "ANALYZE" | "OPTIMIZE" | "REPAIR" | "CHECK" | "CHECKSUM" => {
            DdlKind::Skip(SkipReason::Other("table maintenance"))
        }
        "INSTALL" | "UNINSTALL" => DdlKind::Skip(SkipReason::Other("plugin or component")),
        "SET" if c.is_any_word(&["PASSWORD", "ROLE", "DEFAULT", "RESOURCE"]) => {
            DdlKind::Skip(SkipReason::Other("user"))
        }
        "SET" => DdlKind::Unsupported(UnsupportedFeature::SetStatement),
        "EXCHANGE" | "IMPORT" => DdlKind::Unsupported(UnsupportedFeature::TableImport),
        _ => DdlKind::Unknown,
    }
}
