//! Tables that are InnoDB on the target and have an engine such as MyISAM on the source. Those engines ignore foreign keys.
use dm_schema::{
    Key, SqlMode, TableDefaults, TableModel, becomes_innodb,
    ddl::{DdlKind, DdlStatement},
    lex::{Cursor, tokenize, tokenize_or_empty},
    quote_identifier,
};
use dm_worker_core::{checkpoint::StoredTable, transaction::Statement};

use crate::ddl::facts::{Facts, RuleError};

/// Returns whether the table of a CREATE TABLE or ALTER TABLE has an engine such as MyISAM on the source.
/// `named` is the statement's ENGINE option. `default_storage_engine` is not logged, so the current table
/// decides if no statement has named an engine.
pub(crate) fn is_non_transactional(
    facts: &Facts<'_>,
    part: &DdlStatement,
    named: Option<&str>,
) -> Result<bool, RuleError> {
    let Some(subject) = part.subject() else { return Ok(false) };
    let known = if part.kind == DdlKind::AlterTable { facts.catalog.get(subject) } else { None };
    let known = known.map(StoredTable::model).transpose()?.and_then(|model| model.engine);
    Ok(match named.or(known.as_deref()) {
        Some(engine) => becomes_innodb(engine),
        None => {
            facts.source_table(subject)?.and_then(|model| model.engine.as_deref()).is_some_and(becomes_innodb)
        }
    })
}

/// Replaces each foreign key that the source has ignored by the index that the source has created for it. The target
/// would otherwise cascade deletions to rows that the source keeps.
pub(crate) fn remove_ignored_foreign_keys(
    facts: &Facts<'_>,
    statement: &mut Statement,
) -> Result<(), RuleError> {
    let mode = SqlMode::default();
    // InnoDB in MySQL 5.7 reads foreign keys from the statement's text, and skips executable comments. So it ignores
    // the keys in such comments, as MyISAM ignores all keys.
    let in_comments = facts.source_is_mysql_57() && has_foreign_keys_only_in_comments(&statement.sql);
    for part in &mut statement.statements {
        let sql = part.canonical().to_owned();
        if !part.kind.is_ddl() || foreign_key_spans(&sql).is_empty() {
            continue;
        }
        let Some(subject) = part.subject() else { continue };
        if facts.catalog.rules.target_of(subject)?.is_none() {
            continue;
        }

        let (old_keys, after) = if part.kind == DdlKind::CreateTable {
            let Ok(created) = TableModel::parse_create(&sql, mode, "", &TableDefaults::default()) else {
                continue;
            };
            (Vec::new(), created)
        } else {
            let Some(before) = facts.table_before(subject)? else { continue };
            let mut after = TableModel { engine: None, ..before.clone() };
            if after.apply_alter(&sql, mode).is_err() {
                continue;
            }
            (before.keys, after)
        };

        // Without foreign key checks, ALTER TABLE can run in place. It then uses the parsed statement, and so creates
        // even the keys in comments. The source's current number of foreign keys shows whether that has happened.
        let added_in_place = in_comments
            && part.kind == DdlKind::AlterTable
            && statement.variables.foreign_key_checks_off
            && facts
                .source_table(subject)?
                .is_none_or(|now| now.foreign_keys.len() >= after.foreign_keys.len());
        let is_skipped_as_comment = in_comments && !added_in_place;
        if !is_skipped_as_comment && !is_non_transactional(facts, part, after.engine.as_deref())? {
            continue;
        }

        let mut indexes = after.keys.iter().filter(|key| key.implicit && !old_keys.contains(key));
        while let Some(item) = foreign_key_spans(part.canonical()).pop() {
            match indexes.next_back() {
                Some(index) => {
                    part.remove_text(item.definition.clone());
                    part.insert_text(&[(item.definition.start, index_definition(index))]);
                }
                None => part.remove_text(item.with_separator),
            }
        }
    }
    Ok(())
}

/// Returns whether a statement has foreign keys and all of them are inside `/*! ... */` comments.
fn has_foreign_keys_only_in_comments(sql: &str) -> bool {
    let Ok(tokens) = tokenize(sql, SqlMode::default()) else { return false };
    let is_in_comment =
        |at: usize| sql[..at].rfind("/*!").is_some_and(|start| !sql[start..at].contains("*/"));
    let mut keys = tokens.iter().filter(|token| token.is_word("FOREIGN")).peekable();
    keys.peek().is_some() && keys.all(|token| is_in_comment(token.start))
}

/// The bytes of one `[CONSTRAINT name] FOREIGN KEY ...`.
struct ForeignKeySpan {
    definition: std::ops::Range<usize>,
    /// Includes `ADD` and one adjacent comma.
    with_separator: std::ops::Range<usize>,
}

/// Returns the byte ranges of the foreign keys that a statement defines.
fn foreign_key_spans(sql: &str) -> Vec<ForeignKeySpan> {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    let mut items = Vec::new();
    for at in (2..tokens.len()).filter(|at| tokens[*at].is_word("FOREIGN") && !tokens[at - 1].is_word("DROP"))
    {
        let first = (at - 2..at).find(|word| tokens[*word].is_word("CONSTRAINT")).unwrap_or(at);
        let mut c = Cursor::new(&tokens);
        c.seek(at);
        c.skip_item();
        let definition = tokens[first].start..c.end_of_last();

        let with_separator = match &tokens[..first] {
            [.., comma, add] if comma.is_punct(',') && add.is_word("ADD") => comma.start..definition.end,
            [.., comma] if comma.is_punct(',') => comma.start..definition.end,
            before => {
                let start =
                    before.last().filter(|t| t.is_word("ADD")).map_or(definition.start, |add| add.start);
                c.eat_punct(',');
                start..c.end_of_last()
            }
        };
        items.push(ForeignKeySpan { definition, with_separator });
    }
    items
}

/// Formats an index as a `KEY name (columns)` clause.
fn index_definition(index: &Key) -> String {
    let columns: Vec<String> =
        index.parts.iter().filter_map(|part| part.column.as_deref()).map(quote_identifier).collect();
    format!("KEY {} ({})", quote_identifier(&index.name), columns.join(", "))
}
