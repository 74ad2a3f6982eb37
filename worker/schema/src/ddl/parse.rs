//! The entry point of the parser, which converts the text of a QUERY event to classified statements.

use super::admin;
use super::alter::{alter_database, alter_table};
use super::canonical::{compose, plain};
use super::create::{create_database, create_index, create_table};
use super::names::{schema_name, table_name};
use super::source::{DdlError, Source, expect_end, skip_wait};
use super::statement::{
    DdlClass, DdlKind, DdlStatement, NewName, Sequences, SkipReason, UnsupportedFeature, XaVerb,
};
use crate::lex::{Cursor, Token, tokens_and_comments};
use crate::name::TableName;
use crate::sql_mode::SqlMode;

/// Classifies one binlog statement. A DROP, RENAME or TRUNCATE of several tables becomes one statement per
/// table.
///
/// `mode` and `default_schema` come from the QUERY event. The result is never empty.
pub fn parse(sql: &str, mode: SqlMode, default_schema: &str) -> Result<Vec<DdlStatement>, DdlError> {
    let (mut tokens, comments) = tokens_and_comments(sql, mode)?;
    while tokens.last().is_some_and(|t| t.is_punct(';')) {
        tokens.pop();
    }
    if tokens.iter().any(|t| t.is_punct(';')) && !has_body(&tokens) {
        return Ok(vec![plain(DdlKind::Unsupported(UnsupportedFeature::MultipleStatements), sql)]);
    }
    let mut cursor = Cursor::new(&tokens);
    // MariaDB logs SET STATEMENT .. FOR as written; the variables concern the source only.
    if cursor.eat_words(&["SET", "STATEMENT"]) {
        while !cursor.at_end() && !cursor.eat_word("FOR") {
            if cursor.is_punct('(') {
                cursor.skip_parens();
            } else {
                cursor.take();
            }
        }
    }
    let first = cursor.index();
    let source = Source { sql, tokens: &tokens[first..], comments: &comments, default_schema };
    let mut cursor = Cursor::new(source.tokens);
    statement(&source, &mut cursor)
}

/// Returns whether the statement may define a trigger, routine or event, whose body can contain semicolons.
fn has_body(tokens: &[Token<'_>]) -> bool {
    tokens.iter().take(24).any(|t| {
        ["TRIGGER", "PROCEDURE", "FUNCTION", "EVENT", "PACKAGE", "LIBRARY"].iter().any(|w| t.is_word(w))
    })
}

fn statement(source: &Source<'_, '_>, c: &mut Cursor<'_, '_>) -> Result<Vec<DdlStatement>, DdlError> {
    let Some(first) = c.take() else {
        return Ok(vec![plain(DdlKind::Skip(SkipReason::Other("empty statement")), source.sql)]);
    };
    let one = |kind| Ok(vec![plain(kind, source.sql)]);
    match first.text.to_ascii_uppercase().as_str() {
        "CREATE" => create(source, c),
        "ALTER" => alter(source, c),
        "DROP" => drop_object(source, c),
        "RENAME" => rename(source, c),
        "TRUNCATE" => truncate(source, c),
        "BEGIN" => one(DdlKind::Begin),
        "START" if c.is_word("TRANSACTION") => one(DdlKind::Begin),
        "COMMIT" => one(DdlKind::Commit),
        "SAVEPOINT" | "RELEASE" => one(DdlKind::Savepoint),
        "ROLLBACK" => {
            c.eat_word("WORK");
            one(if c.is_word("TO") { DdlKind::Savepoint } else { DdlKind::Rollback })
        }
        "XA" => one(xa(c)),
        _ => match admin::other(first, c) {
            DdlKind::Unknown => Ok(vec![admin::unknown(source)]),
            DdlKind::StatementDml => {
                let mut statement = plain(DdlKind::StatementDml, source.sql);
                statement.tables = super::dml::changed(source, &mut Cursor::new(source.tokens));
                Ok(vec![statement])
            }
            kind => one(kind),
        },
    }
}

fn xa(c: &Cursor<'_, '_>) -> DdlKind {
    const VERBS: [(&str, XaVerb); 6] = [
        ("START", XaVerb::Start),
        ("BEGIN", XaVerb::Start),
        ("END", XaVerb::End),
        ("PREPARE", XaVerb::Prepare),
        ("COMMIT", XaVerb::Commit),
        ("ROLLBACK", XaVerb::Rollback),
    ];
    VERBS
        .iter()
        .find(|(word, _)| c.is_word(word))
        .map_or(DdlKind::Unsupported(UnsupportedFeature::XaStatement), |(_, verb)| DdlKind::Xa(*verb))
}

fn create(source: &Source<'_, '_>, c: &mut Cursor<'_, '_>) -> Result<Vec<DdlStatement>, DdlError> {
    let replace = c.eat_words(&["OR", "REPLACE"]);
    if c.is_any_word(&["DATABASE", "SCHEMA"]) {
        return create_database(source, c, replace);
    }
    if c.eat_word("TABLE") {
        return create_table(source, c, replace);
    }
    if let Some(index) = index_keyword(c) {
        c.go_to(index + 1);
        return create_index(source, c, replace);
    }
    Ok(vec![admin::object(source, c, "CREATE")])
}

/// Returns the token index of INDEX in `CREATE [ONLINE|OFFLINE] [UNIQUE|FULLTEXT|SPATIAL|VECTOR] INDEX`.
fn index_keyword(c: &Cursor<'_, '_>) -> Option<usize> {
    let mut c = c.clone();
    c.eat_any_word(&["ONLINE", "OFFLINE"]);
    c.eat_any_word(&["UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR"]);
    c.is_word("INDEX").then(|| c.index())
}

fn alter(source: &Source<'_, '_>, c: &mut Cursor<'_, '_>) -> Result<Vec<DdlStatement>, DdlError> {
    if c.is_any_word(&["DATABASE", "SCHEMA"]) {
        return alter_database(source, c);
    }
    let mut table = c.clone();
    table.eat_any_word(&["ONLINE", "OFFLINE"]);
    table.eat_word("IGNORE");
    if table.eat_word("TABLE") {
        *c = table;
        return alter_table(source, c);
    }
    Ok(vec![admin::object(source, c, "ALTER")])
}

fn drop_object(source: &Source<'_, '_>, c: &mut Cursor<'_, '_>) -> Result<Vec<DdlStatement>, DdlError> {
    if c.eat_any_word(&["DATABASE", "SCHEMA"]) {
        let if_exists = c.eat_words(&["IF", "EXISTS"]);
        let schema = schema_name(c)?.name;
        let class = if if_exists { DdlClass::Repeatable } else { DdlClass::Decidable };
        let text = if if_exists { "DROP DATABASE IF EXISTS " } else { "DROP DATABASE " };
        let mut statement = compose(DdlKind::DropDatabase, class, &[text], vec![schema]);
        statement.if_exists = if_exists;
        return Ok(vec![statement]);
    }
    let sequence = c.eat_word("SEQUENCE");
    if sequence || c.eat_any_word(&["TABLE", "TABLES"]) {
        let if_exists = c.eat_words(&["IF", "EXISTS"]);
        let class = if if_exists { DdlClass::Repeatable } else { DdlClass::Decidable };
        let text = match (sequence, if_exists) {
            (false, false) => "DROP TABLE ",
            (false, true) => "DROP TABLE IF EXISTS ",
            (true, false) => "DROP SEQUENCE ",
            (true, true) => "DROP SEQUENCE IF EXISTS ",
        };
        let names = name_list(source, c)?;
        c.eat_any_word(&["RESTRICT", "CASCADE"]);
        skip_wait(c);
        expect_end(c)?;
        return Ok(names
            .into_iter()
            .map(|name| {
                let mut statement = compose(DdlKind::DropTable, class, &[text], vec![name]);
                statement.if_exists = if_exists;
                statement.sequences = if sequence { Sequences::Subject } else { Sequences::None };
                statement
            })
            .collect());
    }
    let mut index = c.clone();
    index.eat_any_word(&["ONLINE", "OFFLINE"]);
    if index.eat_word("INDEX") {
        *c = index;
        return super::create::drop_index(source, c);
    }
    Ok(vec![admin::object(source, c, "DROP")])
}

fn rename(source: &Source<'_, '_>, c: &mut Cursor<'_, '_>) -> Result<Vec<DdlStatement>, DdlError> {
    if !c.eat_any_word(&["TABLE", "TABLES"]) {
        return Ok(vec![admin::object(source, c, "RENAME")]);
    }
    let if_exists = c.eat_words(&["IF", "EXISTS"]);
    let text = if if_exists { "RENAME TABLE IF EXISTS " } else { "RENAME TABLE " };
    let mut out = Vec::new();
    loop {
        let old = table_name(c, source.default_schema)?.name;
        skip_wait(c);
        if !c.eat_word("TO") {
            return Err(DdlError::syntax(c.offset(), "expected TO"));
        }
        let new = table_name(c, source.default_schema)?.name;
        // Each pair is decidable on its own: before it runs, the old name exists and the new name does not.
        let mut statement =
            compose(DdlKind::RenameTable, DdlClass::Decidable, &[text, " TO ", ""], vec![old, new.clone()]);
        statement.if_exists = if_exists;
        statement.new_name = Some(NewName { name: new, only: true });
        out.push(statement);
        if !c.eat_punct(',') {
            break;
        }
    }
    expect_end(c)?;
    Ok(out)
}

fn truncate(source: &Source<'_, '_>, c: &mut Cursor<'_, '_>) -> Result<Vec<DdlStatement>, DdlError> {
    c.eat_word("TABLE");
    let names = name_list(source, c)?;
    skip_wait(c);
    expect_end(c)?;
    Ok(names
        .into_iter()
        .map(|n| compose(DdlKind::TruncateTable, DdlClass::Repeatable, &["TRUNCATE TABLE "], vec![n]))
        .collect())
}

fn name_list(source: &Source<'_, '_>, c: &mut Cursor<'_, '_>) -> Result<Vec<TableName>, DdlError> {
    let mut names = vec![table_name(c, source.default_schema)?.name];
    while c.eat_punct(',') {
        names.push(table_name(c, source.default_schema)?.name);
    }
    Ok(names)
}
