//! The entry point of the parser, which converts the text of a QUERY event to classified statements.

use super::{
    admin,
    alter::{parse_alter_database, parse_alter_table},
    canonical::{compose_statement, verbatim_statement},
    create::{parse_create_database, parse_create_index, parse_create_table},
    input::{DdlError, ParserInput, expect_end},
    names::{parse_schema_name, parse_table_name},
    statement::{
        DdlClass, DdlKind, DdlStatement, NewName, SequenceUse, SkipReason, UnsupportedFeature, XaVerb,
    },
};
use crate::{
    alter_table::{AlterError, AlterTable},
    lex::{Cursor, Token, tokens_and_comments},
    name::TableName,
    sql_mode::SqlMode,
};

/// Classifies one binlog statement. A DROP, RENAME or TRUNCATE of several tables becomes one statement per
/// table.
///
/// `mode` and `default_schema` come from the QUERY event. The result is never empty.
pub fn parse(sql: &str, mode: SqlMode, default_schema: &str) -> Result<Vec<DdlStatement>, DdlError> {
    let (mut tokens, comments) = tokens_and_comments(sql, mode)?;
    while tokens.last().is_some_and(|t| t.is_punct(';')) {
        tokens.pop();
    }

    if tokens.iter().any(|t| t.is_punct(';')) && !has_routine_body(&tokens) {
        return Ok(vec![verbatim_statement(
            DdlKind::Unsupported(UnsupportedFeature::MultipleStatements),
            sql,
        )]);
    }

    let mut cursor = Cursor::new(&tokens);
    // MariaDB logs SET STATEMENT .. FOR as written. The variables concern only the source, so the prefix is skipped.
    if cursor.eat_words(&["SET", "STATEMENT"]) {
        while !cursor.at_end() && !cursor.eat_word("FOR") {
            cursor.skip_token_or_group();
        }
    }

    let first = cursor.index();
    let source = ParserInput { sql, tokens: &tokens[first..], comments: &comments, default_schema };
    let mut cursor = Cursor::new(source.tokens);
    parse_statement(&source, &mut cursor)
}

/// Returns whether the statement may define a trigger, routine or event, whose body can contain semicolons.
fn has_routine_body(tokens: &[Token<'_>]) -> bool {
    tokens.iter().take(24).any(|t| {
        ["TRIGGER", "PROCEDURE", "FUNCTION", "EVENT", "PACKAGE", "LIBRARY"].iter().any(|w| t.is_word(w))
    })
}

fn parse_statement(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
) -> Result<Vec<DdlStatement>, DdlError> {
    let Some(first) = c.take() else {
        return Ok(vec![verbatim_statement(DdlKind::Skip(SkipReason::Other("empty statement")), source.sql)]);
    };
    let one = |kind| Ok(vec![verbatim_statement(kind, source.sql)]);
    match first.text.to_ascii_uppercase().as_str() {
        "CREATE" => parse_create(source, c),
        "ALTER" => parse_alter(source, c),
        "DROP" => parse_drop(source, c),
        "RENAME" => parse_rename(source, c),
        "TRUNCATE" => parse_truncate(source, c),
        "BEGIN" => one(DdlKind::Begin),
        "START" if c.is_word("TRANSACTION") => one(DdlKind::Begin),
        "COMMIT" => one(DdlKind::Commit),
        "SAVEPOINT" | "RELEASE" => one(DdlKind::Savepoint),
        "ROLLBACK" => {
            c.eat_word("WORK");
            one(if c.is_word("TO") { DdlKind::Savepoint } else { DdlKind::Rollback })
        }
        "XA" => one(classify_xa(c)),
        _ => match admin::classify_by_first_keyword(first, c) {
            DdlKind::Unknown => Ok(vec![admin::unknown_statement(source)]),
            DdlKind::StatementDml => {
                let mut statement = verbatim_statement(DdlKind::StatementDml, source.sql);
                statement.tables = super::dml::modified_tables(source, &mut Cursor::new(source.tokens));
                Ok(vec![statement])
            }
            kind => one(kind),
        },
    }
}

fn classify_xa(c: &Cursor<'_, '_>) -> DdlKind {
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

fn parse_create(source: &ParserInput<'_, '_>, c: &mut Cursor<'_, '_>) -> Result<Vec<DdlStatement>, DdlError> {
    let replace = c.eat_words(&["OR", "REPLACE"]);
    if c.is_any_word(&["DATABASE", "SCHEMA"]) {
        return parse_create_database(source, c, replace);
    }

    if c.eat_word("TABLE") {
        return parse_create_table(source, c, replace);
    }
    if let Some(index) = find_index_keyword(c) {
        c.seek(index + 1);
        return parse_create_index(source, c, replace);
    }
    Ok(vec![admin::parse_other_object(source, c, "CREATE")])
}

/// Returns the token index of INDEX in `CREATE [ONLINE|OFFLINE] [UNIQUE|FULLTEXT|SPATIAL|VECTOR] INDEX`.
fn find_index_keyword(c: &Cursor<'_, '_>) -> Option<usize> {
    let mut c = c.clone();
    c.eat_any_word(&["ONLINE", "OFFLINE"]);
    c.eat_any_word(&["UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR"]);
    c.is_word("INDEX").then(|| c.index())
}

fn parse_alter(source: &ParserInput<'_, '_>, c: &mut Cursor<'_, '_>) -> Result<Vec<DdlStatement>, DdlError> {
    if c.is_any_word(&["DATABASE", "SCHEMA"]) {
        return parse_alter_database(source, c);
    }

    match AlterTable::from_tokens(source.tokens) {
        Ok(alter) if !alter.header.has_ignore_before_online() => parse_alter_table(source, &alter),
        Err(AlterError::MissingName(index)) => {
            c.seek(index);
            Err(DdlError::syntax(c.offset(), "expected a table name"))
        }
        Err(AlterError::Lex(error)) => Err(error.into()),
        Ok(_) | Err(AlterError::OtherStatement(_)) => Ok(vec![admin::parse_other_object(source, c, "ALTER")]),
    }
}

fn parse_drop(source: &ParserInput<'_, '_>, c: &mut Cursor<'_, '_>) -> Result<Vec<DdlStatement>, DdlError> {
    if c.eat_any_word(&["DATABASE", "SCHEMA"]) {
        let if_exists = c.eat_words(&["IF", "EXISTS"]);
        let schema = parse_schema_name(c)?.name;
        let class = if if_exists { DdlClass::Repeatable } else { DdlClass::Decidable };
        let text = if if_exists { "DROP DATABASE IF EXISTS " } else { "DROP DATABASE " };
        let mut statement = compose_statement(DdlKind::DropDatabase, class, &[text], vec![schema]);
        statement.if_exists = if_exists;
        return Ok(vec![statement]);
    }

    if c.eat_word("SEQUENCE") {
        return parse_drop_tables(source, c, SequenceUse::Subject);
    }
    if c.eat_any_word(&["TABLE", "TABLES"]) {
        return parse_drop_tables(source, c, SequenceUse::None);
    }

    let mut index = c.clone();
    index.eat_any_word(&["ONLINE", "OFFLINE"]);
    if index.eat_word("INDEX") {
        *c = index;
        return super::create::parse_drop_index(source, c);
    }
    Ok(vec![admin::parse_other_object(source, c, "DROP")])
}

/// Parses the rest of a DROP TABLE or DROP SEQUENCE into one statement for each name.
fn parse_drop_tables(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
    sequences: SequenceUse,
) -> Result<Vec<DdlStatement>, DdlError> {
    let if_exists = c.eat_words(&["IF", "EXISTS"]);
    let names = parse_table_names(source, c)?;
    c.eat_any_word(&["RESTRICT", "CASCADE"]);
    c.skip_wait();
    expect_end(c)?;

    let object = if sequences == SequenceUse::Subject { "SEQUENCE" } else { "TABLE" };
    let condition = if if_exists { "IF EXISTS " } else { "" };
    let text = format!("DROP {object} {condition}");
    let class = if if_exists { DdlClass::Repeatable } else { DdlClass::Decidable };

    let mut statements = Vec::new();
    for name in names {
        let mut statement = compose_statement(DdlKind::DropTable, class, &[&text], vec![name]);
        statement.if_exists = if_exists;
        statement.sequences = sequences;
        statements.push(statement);
    }
    Ok(statements)
}

fn parse_rename(source: &ParserInput<'_, '_>, c: &mut Cursor<'_, '_>) -> Result<Vec<DdlStatement>, DdlError> {
    if !c.eat_any_word(&["TABLE", "TABLES"]) {
        return Ok(vec![admin::parse_other_object(source, c, "RENAME")]);
    }

    let if_exists = c.eat_words(&["IF", "EXISTS"]);
    let text = if if_exists { "RENAME TABLE IF EXISTS " } else { "RENAME TABLE " };
    let mut out = Vec::new();
    loop {
        let old = parse_table_name(c, source.default_schema)?.name;
        c.skip_wait();
        if !c.eat_word("TO") {
            return Err(DdlError::syntax(c.offset(), "expected TO"));
        }
        let new = parse_table_name(c, source.default_schema)?.name;

        // Each pair is decidable on its own: before it runs, the old name exists and the new name does not.
        let mut statement = compose_statement(
            DdlKind::RenameTable,
            DdlClass::Decidable,
            &[text, " TO ", ""],
            vec![old, new.clone()],
        );
        statement.if_exists = if_exists;
        statement.new_name = Some(NewName { name: new, is_only_change: true });
        out.push(statement);
        if !c.eat_punct(',') {
            break;
        }
    }

    expect_end(c)?;
    Ok(out)
}

fn parse_truncate(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
) -> Result<Vec<DdlStatement>, DdlError> {
    c.eat_word("TABLE");
    let names = parse_table_names(source, c)?;
    c.skip_wait();
    expect_end(c)?;

    let truncate = |name| {
        compose_statement(DdlKind::TruncateTable, DdlClass::Repeatable, &["TRUNCATE TABLE "], vec![name])
    };
    Ok(names.into_iter().map(truncate).collect())
}

fn parse_table_names(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
) -> Result<Vec<TableName>, DdlError> {
    let mut names = vec![parse_table_name(c, source.default_schema)?.name];
    while c.eat_punct(',') {
        names.push(parse_table_name(c, source.default_schema)?.name);
    }
    Ok(names)
}
