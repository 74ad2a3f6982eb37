//! Parses CREATE DATABASE, CREATE TABLE, CREATE INDEX and DROP INDEX.

use super::{
    canonical::Splicer,
    input::{DdlError, ParserInput, expect_end},
    names::{parse_schema_name, parse_table_name},
    statement::{DdlClass, DdlKind, DdlStatement, SequenceUse, UnsupportedFeature},
};
use crate::lex::Cursor;

pub(super) fn parse_create_database(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
    replace: bool,
) -> Result<Vec<DdlStatement>, DdlError> {
    c.take();
    let if_not_exists = c.eat_words(&["IF", "NOT", "EXISTS"]);
    let schema = parse_schema_name(c)?;

    let mut splicer = Splicer::new(source);
    splicer.replace_name(schema.start, schema.end, schema.name);
    let class = if replace || if_not_exists { DdlClass::Repeatable } else { DdlClass::Decidable };
    let mut statement = splicer.build(DdlKind::CreateDatabase, class);
    statement.if_not_exists = if_not_exists;
    Ok(vec![statement])
}

pub(super) fn parse_create_table(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
    replace: bool,
) -> Result<Vec<DdlStatement>, DdlError> {
    let if_not_exists = c.eat_words(&["IF", "NOT", "EXISTS"]);
    let subject = parse_table_name(c, source.default_schema)?;
    let mut splicer = Splicer::new(source);

    // An unqualified parent of a foreign key is in the database of the child table.
    let schema = subject.name.schema.clone();
    splicer.set_defined_table(subject.name.clone());
    splicer.replace_name(subject.start, subject.end, subject.name);
    let class = if replace { DdlClass::Repeatable } else { DdlClass::Decidable };

    let copies_table =
        c.is_word("LIKE") || (c.is_punct('(') && c.peek_at(1).is_some_and(|t| t.is_word("LIKE")));
    if copies_table {
        c.eat_punct('(');
        c.take();
        let original = parse_table_name(c, source.default_schema)?;
        splicer.replace_name(original.start, original.end, original.name);
        c.eat_punct(')');
        expect_end(c)?;
        let mut statement = splicer.build(DdlKind::CreateTableLike, class);
        statement.if_not_exists = if_not_exists;
        return Ok(vec![statement]);
    }

    let first = c.index();
    let mut kind = DdlKind::CreateTable;
    let mut rows_follow = false;
    let mut depth = 0usize;
    let mut sequences = SequenceUse::None;
    while let Some(token) = c.peek() {
        if token.is_punct('(') {
            depth += 1;
        } else if token.is_punct(')') {
            depth = depth
                .checked_sub(1)
                .ok_or_else(|| DdlError::syntax(token.start, "unbalanced parenthesis"))?;
        } else if token.is_word("SELECT")
            || (depth == 0 && token.is_word("TABLE"))
            || (token.is_word("VALUES") && c.peek_at(1).is_some_and(|t| t.is_word("ROW")))
        {
            kind = DdlKind::CreateTableSelect;
        } else if token.is_word("REFERENCES") {
            c.take();
            let parent = parse_table_name(c, &schema)?;
            splicer.replace_name(parent.start, parent.end, parent.name);
            continue;
        } else if depth == 0 && c.is_words(&["START", "TRANSACTION"]) {
            if c.index() == first || c.peek_at(2).is_some_and(|t| t.is_punct('.')) {
                return Err(DdlError::syntax(
                    token.start,
                    "START TRANSACTION is only allowed among the table options",
                ));
            }
            let end = c.peek_at(1).map_or(token.end, |t| t.end);
            splicer.remove(token.start, end);
            rows_follow = true;
            c.take();
        } else if depth == 0 && token.is_word("UNION") && kind == DdlKind::CreateTable {
            kind = DdlKind::Unsupported(UnsupportedFeature::MergeTable);
        } else if let Some(call) = sequence_call_prefix(c) {
            c.seek(c.index() + call.tokens);
            depth += call.open_parentheses;
            let sequence = parse_table_name(c, source.default_schema)?;
            splicer.replace_sequence(token, sequence);
            sequences = SequenceUse::Default;
            continue;
        } else if is_oracle_sequence_value(c) {
            kind = DdlKind::Unsupported(UnsupportedFeature::OracleSequenceSyntax);
        } else if is_dot_before_identifier(c) {
            c.take();
        }
        c.take();
    }

    if depth != 0 {
        return Err(DdlError::syntax(c.offset(), "unbalanced parenthesis"));
    }

    let mut statement = splicer.build(kind, class);
    statement.if_not_exists = if_not_exists;
    statement.rows_follow = rows_follow;
    statement.sequences = sequences;
    Ok(vec![statement])
}

/// The part of a sequence expression before the name of the sequence.
pub(super) struct SequenceCallPrefix {
    pub tokens: usize,
    pub open_parentheses: usize,
}

/// Recognises a sequence expression such as `NEXTVAL(s)` or `NEXT VALUE FOR s` at the cursor.
pub(super) fn sequence_call_prefix(c: &Cursor<'_, '_>) -> Option<SequenceCallPrefix> {
    if c.is_words(&["NEXT", "VALUE", "FOR"]) || c.is_words(&["PREVIOUS", "VALUE", "FOR"]) {
        Some(SequenceCallPrefix { tokens: 3, open_parentheses: 0 })
    } else if c.is_any_word(&["NEXTVAL", "LASTVAL", "SETVAL"])
        && c.peek_at(1).is_some_and(|t| t.is_punct('('))
    {
        Some(SequenceCallPrefix { tokens: 2, open_parentheses: 1 })
    } else {
        None
    }
}

/// Returns whether a dot and a word follow. After a dot, even a reserved word is an identifier.
pub(super) fn is_dot_before_identifier(c: &Cursor<'_, '_>) -> bool {
    c.is_punct('.') && c.peek_at(1).is_some_and(|t| t.identifier().is_some())
}

/// Returns whether `.NEXTVAL` or `.CURRVAL` follows, which is the sequence syntax of `sql_mode=ORACLE`.
pub(super) fn is_oracle_sequence_value(c: &Cursor<'_, '_>) -> bool {
    c.is_punct('.')
        && c.peek_at(1).is_some_and(|t| t.is_word("NEXTVAL") || t.is_word("CURRVAL"))
        && !c.peek_at(2).is_some_and(|t| t.is_punct('('))
}

pub(super) fn parse_create_index(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
    replace: bool,
) -> Result<Vec<DdlStatement>, DdlError> {
    let if_not_exists = c.eat_words(&["IF", "NOT", "EXISTS"]);
    let class = if replace { DdlClass::Repeatable } else { DdlClass::Decidable };
    let mut statement = parse_index_on_table(source, c, DdlKind::CreateIndex, class)?;
    statement.if_not_exists = if_not_exists;
    Ok(vec![statement])
}

pub(super) fn parse_drop_index(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
) -> Result<Vec<DdlStatement>, DdlError> {
    let if_exists = c.eat_words(&["IF", "EXISTS"]);
    let mut statement = parse_index_on_table(source, c, DdlKind::DropIndex, DdlClass::Decidable)?;
    statement.if_exists = if_exists;
    Ok(vec![statement])
}

/// Parses the `index_name ... ON table_name` part of CREATE INDEX or DROP INDEX.
fn parse_index_on_table(
    source: &ParserInput<'_, '_>,
    c: &mut Cursor<'_, '_>,
    kind: DdlKind,
    class: DdlClass,
) -> Result<DdlStatement, DdlError> {
    if c.eat_identifier().is_none() {
        return Err(DdlError::syntax(c.offset(), "expected an index name"));
    }

    if c.eat_any_word(&["USING", "TYPE"]) {
        c.take();
    }
    if !c.eat_word("ON") {
        return Err(DdlError::syntax(c.offset(), "expected ON"));
    }

    let table = parse_table_name(c, source.default_schema)?;
    let mut splicer = Splicer::new(source);
    splicer.replace_name(table.start, table.end, table.name);
    Ok(splicer.build(kind, class))
}
