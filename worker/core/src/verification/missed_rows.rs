//! Reacts to a row change that has matched no row on the target.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_schema::{
    SqlMode, TableModel, TableName,
    lex::{Cursor, Token, TokenKind, tokenize},
};
use dm_table_state::Ledger;
use dm_target::MissObserver;
use parking_lot::Mutex;

use super::{RowEffect, Suspicion, update};
use crate::status::SubtaskStatus;

/// For each table, the keys of this many statements are logged per [`LOG_INTERVAL`].
const MAX_LOGGED_STATEMENTS: u32 = 20;
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const MAX_LOGGED_CHARACTERS: usize = 2000;
const REASON: &str = "a row change matched no row on the target";

/// Returns the observer that puts the target table at risk, and that extracts the keys of the rows for the log.
pub(crate) fn miss_observer(
    status: &Arc<SubtaskStatus>,
    source: &TableModel,
    target: &TableModel,
    may_heal: bool,
) -> MissObserver {
    let status = Arc::clone(status);
    let table = target.name.clone();
    let keys = [source, target].into_iter().filter_map(TableModel::identity_key);
    let columns: Vec<String> = keys
        .flat_map(|(key, _)| &key.parts)
        .filter_map(|part| part.column.as_deref().map(str::to_lowercase))
        .collect();
    let budget = Mutex::new(LogBudget::new());

    MissObserver::new(move |sql| {
        update(&status, |ledger| record_miss(ledger, &table, sql, may_heal));

        let mut budget = budget.lock();
        if !budget.take() {
            return None;
        }
        key_conditions(&String::from_utf8_lossy(sql), &columns)
    })
}

/// Marks `table` as suspect, so that it is verified, if the task may heal it. Otherwise puts the table at risk.
fn record_miss(ledger: &mut Ledger, table: &TableName, sql: &[u8], may_heal: bool) {
    if !may_heal || !ledger.facts(table).may_heal() {
        ledger.add_risk(table, REASON);
        return;
    }

    // A DELETE that compares the whole row misses it if DDL has given it other values, so the row stays.
    let follows_ddl = ledger.suspicion(table).is_some_and(|found| found.rows >= RowEffect::Keys);
    let keeps_row = follows_ddl && sql.trim_ascii_start().starts_with(b"DELETE");
    let effect = if keeps_row { RowEffect::Removal } else { RowEffect::Values };
    ledger.suspect(table, &Suspicion { concerns_cascades: true, ..Suspicion::of_rows(REASON, effect) });
}

/// The number of a table's statements that may still be logged in the current [`LOG_INTERVAL`].
struct LogBudget {
    renewed_at: Instant,
    remaining: u32,
}

impl LogBudget {
    fn new() -> Self {
        Self { renewed_at: Instant::now(), remaining: MAX_LOGGED_STATEMENTS }
    }

    /// Counts a statement, and returns whether it may be logged.
    fn take(&mut self) -> bool {
        if self.renewed_at.elapsed() >= LOG_INTERVAL {
            *self = Self::new();
        }
        if self.remaining == 0 {
            return false;
        }
        self.remaining -= 1;
        true
    }
}

/// Returns the WHERE clause of a row statement, reduced to the conditions on `key_columns`. The clause can compare the
/// complete row, whose other values must not reach the log. Reading the keys back saves storing them with every statement.
fn key_conditions(sql: &str, key_columns: &[String]) -> Option<String> {
    let tokens = tokenize(sql, SqlMode::default()).ok()?;
    let where_at = tokens.iter().position(|token| token.is_word("WHERE"))?;
    let clause = &tokens[where_at + 1..];
    // In a statement for many rows, the keys precede the functions ELT and CRC32, so the clause is cut there.
    let clause = clause.split(|token| token.is_word("ELT") || token.is_word("CRC32")).next()?;
    let clause = if clause.last()?.is_word("AND") { &clause[..clause.len() - 1] } else { clause };

    let is_on_key = |condition: &&[Token<'_>]| {
        let column = condition.iter().find(|token| token.kind == TokenKind::QuotedIdent);
        column.and_then(Token::identifier).is_some_and(|name| key_columns.contains(&name.to_lowercase()))
    };
    let rows = clause.split(|token| token.is_word("OR")).map(|row| {
        // A range of keys is the only condition of its statement, so the AND of its BETWEEN separates no conditions.
        let is_range = row.get(1).is_some_and(|token| token.is_word("BETWEEN"));
        let conditions = row.split(|token| !is_range && token.is_word("AND")).filter(is_on_key);
        conditions.map(format_condition).collect::<Vec<_>>().join(" AND ")
    });
    let mut text = rows.filter(|row| !row.is_empty()).collect::<Vec<_>>().join(" OR ");

    if let Some((end, _)) = text.char_indices().nth(MAX_LOGGED_CHARACTERS) {
        text.replace_range(end.., "...");
    }
    (!text.is_empty()).then_some(text)
}

/// Formats a condition without the parentheses of the enclosing expression.
fn format_condition(tokens: &[Token<'_>]) -> String {
    let count = |parenthesis| tokens.iter().filter(|token| token.is_punct(parenthesis)).count();
    let opening = count('(');
    let closing = count(')');

    let start = opening.saturating_sub(closing);
    let end = tokens.len() - closing.saturating_sub(opening);
    Cursor::new(tokens).text(start, end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_are_extracted() {
        let keys = |sql: &str| key_conditions(sql, &["id".to_owned()]).unwrap();
        assert_eq!(keys("UPDATE t SET `v`=' WHERE ' WHERE `id` IN (1,2)"), "`id` IN (1,2)");
        assert_eq!(
            keys("DELETE FROM t WHERE (`id`=1 AND `v`='a') OR (`id`=2 AND `v`='`id`')"),
            "`id`=1 OR `id`=2"
        );
        assert_eq!(
            keys("UPDATE t SET `v`=1 WHERE `id` BETWEEN 1 AND 2 AND ELT(`id`-1+1,`v`='a',`v`='b')"),
            "`id` BETWEEN 1 AND 2"
        );
        assert_eq!(
            keys("DELETE FROM t WHERE (`id`) IN (('a'),('b')) AND CRC32(`id`) IN (1,2)"),
            "(`id`) IN (('a'),('b'))"
        );
        assert!(keys(&format!("DELETE FROM t WHERE `id`='{}'", "é".repeat(9000))).ends_with("é..."));
    }
}
