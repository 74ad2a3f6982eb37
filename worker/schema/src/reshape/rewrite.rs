//! Rewrites CREATE and ALTER statements so that they have the rule's result.

use super::{
    ReshapeError, TableRule,
    charset::default_options,
    column_edits::{ColumnPair, convert_expression_collations, rewrite_column},
    proof::Strictness,
};
use crate::{
    SqlMode, TableDefaults, TableModel,
    ddl::{self, DdlKind, DdlStatement, SequenceUse, quote_names},
    dialect::{Edits, Outline},
    lex::{Cursor, Token, tokenize},
    model::{format_key, parse_index, same_name},
};

impl TableRule {
    /// Rewrites the output of SHOW CREATE TABLE or SHOW CREATE DATABASE. Each added index has a line of its own.
    pub fn rewrite_definition(&self, create: &str) -> Result<String, ReshapeError> {
        if self.is_identity() {
            return Ok(create.to_owned());
        }

        let tokens = read_tokens(create)?;
        if tokens.get(1).is_some_and(|token| token.is_word("DATABASE") || token.is_word("SCHEMA")) {
            self.rewrite_database(create)
        } else {
            self.rewrite_create_table(create, &TableDefaults::default())
        }
    }

    /// Rewrites a statement from the binlog, before routes and the dialect apply. `before` and `after` are the source's
    /// definitions of its subject. Returns `None` if the statement changes nothing on the target.
    ///
    /// CREATE TABLE LIKE is unchanged, which is right only if both tables have the same rule.
    pub fn rewrite_statement(
        &self,
        statement: &DdlStatement,
        before: Option<&TableModel>,
        after: Option<&TableModel>,
        strictness: Strictness,
    ) -> Result<Option<DdlStatement>, ReshapeError> {
        if self.is_identity() || statement.sequences == SequenceUse::Subject {
            return Ok(Some(statement.clone()));
        }
        if let Some(reason) = self.forbidden_change(statement, before, after) {
            return Err(ReshapeError::ForbiddenChange(reason));
        }

        let sql = statement.canonical();
        let rewritten = match statement.kind {
            DdlKind::CreateDatabase | DdlKind::AlterDatabase => Some(self.rewrite_database(sql)?),
            DdlKind::CreateTable => {
                let defaults = after.map_or_else(TableDefaults::default, |table| TableDefaults {
                    charset: table.charset.clone(),
                    collation: table.collation.clone(),
                });
                Some(self.rewrite_create_table(sql, &defaults)?)
            }
            DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex => {
                let before = before.ok_or_else(|| unproven("the source's previous definition is unknown"))?;
                self.rewrite_change(statement, before, strictness)?
            }
            _ => Some(sql.to_owned()),
        };
        rewritten.map(|text| with_text(statement, &text)).transpose()
    }

    fn rewrite_database(&self, sql: &str) -> Result<String, ReshapeError> {
        let Some(rule) = &self.charset else { return Ok(sql.to_owned()) };
        let tokens = read_tokens(sql)?;
        let mut edits = Edits::new(sql, &tokens);

        let options = edits.top_level(1..tokens.len());
        let has_options = rule.convert_options(&mut edits, &options);
        let rewritten = edits.finish().unwrap_or_else(|| sql.to_owned());

        // Without the options, a new database would get the default of the target server.
        if !has_options && edits.is_words(0, &["CREATE"]) {
            return Ok(format!("{rewritten} {}", default_options(&rule.collation_for(None, None))));
        }
        Ok(rewritten)
    }

    /// Rewrites a CREATE TABLE. `defaults` applies if the statement has no character set.
    fn rewrite_create_table(&self, sql: &str, defaults: &TableDefaults) -> Result<String, ReshapeError> {
        let source = parse_table(sql, defaults)?;
        if let Some(reason) = self.exclusion_problems(&source).pop().or_else(|| self.excluded_in_clauses(sql))
        {
            return Err(ReshapeError::ForbiddenChange(reason));
        }
        let expected = self.apply(&source);

        let sql = quote_names(sql);
        let tokens = read_tokens(&sql)?;
        let mut edits = Edits::new(&sql, &tokens);
        let outline = Outline::parse(&edits).ok_or_else(|| unproven("the statement has no column list"))?;

        let has_options = self.rewrite_definitions(&mut edits, &outline, [&source, &expected])?;
        // A known collation is stated, because the target's database may have been created with another one.
        if self.charset.is_some()
            && !has_options
            && source.collation.is_some()
            && let Some(collation) = expected.collation.as_deref().filter(|name| *name != "binary")
        {
            edits.insert_after(outline.tail - 1, &format!(" {}", default_options(collation)));
        }
        edits.remove_stray_commas(outline.tail);
        let mut rewritten = edits.finish().unwrap_or_else(|| sql.to_string());

        let inherited = TableDefaults { charset: expected.charset, collation: expected.collation };
        let missing = self.missing_indexes(&source, &parse_table(&rewritten, &inherited)?);
        let end = end_of_definitions(&rewritten)?;
        let lines: String = missing.iter().flat_map(|index| [",\n  ", index]).collect();
        rewritten.insert_str(end, &lines);

        self.prove_definition(&source, &parse_table(&rewritten, &inherited)?)?;
        Ok(rewritten)
    }

    /// Edits the definitions of columns and indexes, and the options, in a CREATE TABLE or ALTER TABLE. `source` and
    /// `expected` are the tables after the statement. Returns whether the statement sets the default character set.
    pub(super) fn rewrite_definitions(
        &self,
        edits: &mut Edits<'_, '_>,
        outline: &Outline,
        [source, expected]: [&TableModel; 2],
    ) -> Result<bool, ReshapeError> {
        let mut has_options = false;
        if let Some(rule) = &self.charset {
            convert_expression_collations(edits, rule);
            let options = outline.options(edits);
            has_options = rule.convert_options(edits, &options);
        }

        for column in &outline.columns {
            let name = edits.name(column.name);
            if self.is_excluded(&name) {
                edits.remove(column.clause.range.clone());
            } else if let Some((source, target)) = source.column(&name).zip(expected.column(&name)) {
                rewrite_column(edits, column, ColumnPair { source, target }, expected)?;
            }
        }

        for clause in &outline.clauses {
            let mut c = edits.cursor(clause.range.start);
            if (clause.is_listed() || c.eat_word("ADD"))
                && let Some(key) = parse_index(&mut c)
                && self.excluded_in_key(&key).is_some()
            {
                edits.remove(clause.range.clone());
            }
        }
        Ok(has_options)
    }

    /// Returns the definitions of the indexes that `actual` needs to become the result for `source`.
    pub(super) fn missing_indexes(&self, source: &TableModel, actual: &TableModel) -> Vec<String> {
        let own = self.source_keys(source).map(|key| (key.name.clone(), format_key(key)));
        let derived = self
            .derived_indexes(source)
            .into_iter()
            .map(|index| (index.key.name.clone(), index.definition()));

        let is_present = |name: &str| actual.keys.iter().any(|key| same_name(&key.name, name));
        own.chain(derived).filter(|(name, _)| !is_present(name)).map(|(_, definition)| definition).collect()
    }
}

pub(super) fn unproven(reason: &str) -> ReshapeError {
    ReshapeError::Unproven(reason.to_owned())
}

// The errors of the lexer and the model are replaced, because they quote the statement, which may have the default of
// an excluded column.
pub(super) fn read_tokens(sql: &str) -> Result<Vec<Token<'_>>, ReshapeError> {
    tokenize(sql, SqlMode::default()).map_err(|_| unproven("the statement cannot be parsed"))
}

fn parse_table(sql: &str, defaults: &TableDefaults) -> Result<TableModel, ReshapeError> {
    TableModel::parse_create(sql, SqlMode::default(), "", defaults)
        .map_err(|_| unproven("the table definition cannot be parsed"))
}

/// Returns the byte offset after the last definition in the list of a CREATE TABLE, and after its comments.
fn end_of_definitions(sql: &str) -> Result<usize, ReshapeError> {
    let tokens = read_tokens(sql)?;
    let open = tokens.iter().position(|token| token.is_punct('(')).unwrap_or_default();
    let mut c = Cursor::at(&tokens, open);
    c.skip_parens();

    let close = c.end_of_last().saturating_sub(1);
    let last_token_end = c.index().checked_sub(2).map_or(close, |last| tokens[last].end);
    // The newline that ends a line comment must stay before the insertion.
    let gap = sql[last_token_end..close].trim_end();
    Ok(if gap.is_empty() || (gap.ends_with("*/") && !gap.contains(['#', '-'])) {
        last_token_end + gap.len()
    } else {
        close
    })
}

/// Returns `statement` with another text.
fn with_text(statement: &DdlStatement, text: &str) -> Result<DdlStatement, ReshapeError> {
    if text == statement.canonical() {
        return Ok(statement.clone());
    }

    let schema = statement.subject().map_or("", |subject| subject.schema.as_str());
    let parsed = ddl::parse(text, SqlMode::default(), schema).ok().and_then(|mut parts| parts.pop());
    let mut rewritten = parsed
        .filter(|part| part.kind.is_ddl())
        .ok_or_else(|| unproven("the rewritten statement cannot be parsed"))?;
    rewritten.known_to_create = statement.known_to_create;
    rewritten.rows_follow = statement.rows_follow;
    Ok(rewritten)
}
