//! Detects a trigger that may have changed migrated rows although no list of the target's triggers has shown it.
//!
//! The target counts CREATE TRIGGER for the entire server, so most counted statements concern other databases. A
//! statement is suspicious only if neither a list nor the Performance Schema reveals the trigger's table.
use std::{collections::HashSet, time::Duration};

use dm_dial::error_number::{
    ER_COLUMNACCESS_DENIED_ERROR, ER_DBACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR,
};
use dm_proto::error::{Code, Scope};
use dm_schema::{
    SqlMode, TableName,
    lex::{Token, TokenKind, tokenize},
};
use dm_worker_db::{
    connection::BatchQuery,
    failure::{Failure, from_mysql},
};
use mysql_async::Error;
use tokio::time::Instant;

use super::{automation::TriggerVersion, migrated::MigratedTables};

/// The account may not read the database, the table or a column.
const ACCESS_DENIED: [u16; 3] =
    [ER_DBACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR, ER_COLUMNACCESS_DENIED_ERROR];
/// Covers the rounding of times to seconds, and the latency of the queries.
const DIGEST_AGE_MARGIN: Duration = Duration::from_secs(2);

/// Matches the counted CREATE TRIGGER statements with the triggers that appear in the lists.
///
/// A statement is counted when it starts and its trigger is listed when it ends, so both are summed over a period.
pub(super) struct UnseenTriggers {
    known: Option<HashSet<TriggerVersion>>,
    period_start: Instant,
    created: u64,
    listed: u64,
    /// An unlisted trigger of this period may be hidden from the account, or may have fired before it was dropped.
    may_be_missed: bool,
    /// An earlier period has ended with a suspicious statement.
    was_suspicious: bool,
}

impl UnseenTriggers {
    pub(super) fn new() -> Self {
        Self {
            known: None,
            period_start: Instant::now(),
            created: 0,
            listed: 0,
            may_be_missed: false,
            was_suspicious: false,
        }
    }

    /// Records that the counter of CREATE TRIGGER has risen by `count`.
    pub(super) fn record_statements(&mut self, count: u64, may_be_missed: bool) {
        self.created += count;
        self.may_be_missed |= may_be_missed;
    }

    /// Records a list of all visible triggers. The caller checks their tables.
    pub(super) fn record_list(&mut self, triggers: HashSet<TriggerVersion>) {
        if let Some(known) = &self.known {
            self.listed += triggers.difference(known).count() as u64;
        }
        self.known = Some(triggers);
        self.may_be_missed = self.is_suspicious();
    }

    /// Starts a new period. Later triggers no longer explain the statements that were counted so far.
    pub(super) fn start_period(&mut self) {
        let was_suspicious = self.was_suspicious || self.is_suspicious();
        *self = Self { known: self.known.take(), was_suspicious, ..Self::new() };
    }

    fn is_suspicious(&self) -> bool {
        self.may_be_missed && self.created > self.listed
    }

    /// Reads the tables of a suspicious period's statements from the Performance Schema. Returns `None` if the
    /// period is not suspicious, or if any table is unknown.
    pub(super) async fn read_tables(
        &self,
        target: &mut impl BatchQuery,
    ) -> Result<Option<Vec<TableName>>, Failure> {
        if !self.is_suspicious() {
            return Ok(None);
        }

        // When the summary is full, the server counts all new statements in one row without a digest. That row is
        // selected too, and makes the tables unknown.
        let sql = format!(
            "SELECT SCHEMA_NAME, DIGEST_TEXT, COUNT_STAR FROM performance_schema.events_statements_summary_by_digest \
             WHERE (DIGEST_TEXT LIKE 'CREATE% TRIGGER %' OR DIGEST_TEXT IS NULL) AND LAST_SEEN >= NOW() - INTERVAL {} SECOND",
            (self.period_start.elapsed() + DIGEST_AGE_MARGIN).as_secs()
        );
        let digests: Vec<(Option<String>, Option<String>, u64)> = match target.query_rows(sql).await {
            Err(Error::Server(error)) if ACCESS_DENIED.contains(&error.code) => return Ok(None),
            rows => rows.map_err(|e| {
                from_mysql(&e, Scope::Downstream, "cannot list the triggers and events of the target")
            })?,
        };

        if digests.iter().map(|(.., count)| count).sum::<u64>() < self.created {
            return Ok(None);
        }
        Ok(digests
            .iter()
            .map(|(schema, text, _)| table_of_trigger(schema.as_deref(), text.as_deref()?))
            .collect())
    }

    /// Clears the suspicion of this period if none of its statements' `tables` is migrated.
    pub(super) fn record_tables(&mut self, tables: &[TableName], migrated: &MigratedTables) {
        // A digest keeps the statement's spelling, and the target may ignore the letter case, so names are compared in
        // lower case.
        let fold = |name: &TableName| name.quoted().to_lowercase();
        let tables: HashSet<String> = tables.iter().map(fold).collect();
        self.may_be_missed &= migrated.tables.iter().any(|table| tables.contains(&fold(&table.target)));
    }

    /// Returns the finding if any statement is suspicious.
    pub(super) fn finding(&self) -> Option<Failure> {
        if !self.was_suspicious && !self.is_suspicious() {
            return None;
        }

        let message = "CREATE TRIGGER ran on the target server, and the trigger may be hidden from the account or already dropped";
        Some(Failure::new(Code::TargetAutomation, message).workaround(
            "If the trigger was on a migrated table, drop it and run `dmctl diff --repair`. To clear \
             this finding, run `pause-task` and `resume-task`.",
        ))
    }
}

/// Returns the table in the digest of a CREATE TRIGGER statement, or `None` if the digest does not determine it.
fn table_of_trigger(default_schema: Option<&str>, digest: &str) -> Option<TableName> {
    let tokens = tokenize(digest, SqlMode::default()).ok()?;
    // A digest may replace an unquoted name that is a keyword with a synonym, so only quoted names are trusted.
    let name = |token: &Token<'_>| match token.kind {
        TokenKind::QuotedIdent => token.identifier().map(String::from),
        _ => None,
    };

    let after = |word: &str| Some(&tokens[tokens.iter().position(|token| token.is_word(word))? + 1..]);
    match (after("TRIGGER")?, after("ON")?) {
        (_, [schema, dot, table, ..]) if dot.is_punct('.') => {
            Some(TableName::new(name(schema)?, name(table)?))
        }
        // MariaDB looks for an unqualified table in the trigger's database.
        ([schema, dot, ..], [table, _, _, ..]) if dot.is_punct('.') => {
            Some(TableName::new(name(schema)?, name(table)?))
        }
        ([first, ..], [table, _, _, ..]) if !first.is_word("IF") => {
            Some(TableName::new(default_schema?, name(table)?))
        }
        _ => None,
    }
}
