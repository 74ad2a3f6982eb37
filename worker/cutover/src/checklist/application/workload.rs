//! Collects the statements to try: from stored programs, from the old side's digests, and from a query log.
use std::collections::BTreeSet;

use dm_proto::pb::LoggedStatement;
use dm_schema::{
    SqlMode, TableName,
    lex::{Token, tokenize_or_empty},
    quote_string,
};
use dm_worker_db::{failure::Failure, server::ServerInfo};
use dm_worker_objects::{Definition, MigratedObject, ObjectKind, mentions_database};

use super::{
    digest::{restore_statement, unqualified_names},
    program::extract_statements,
    session::{SessionStatement, TrialSession},
    sides::Sides,
    text::{is_housekeeping, is_tried, without_literals},
};

const DIGESTS: &str = "events_statements_summary_by_digest";
/// A server's default number of digests.
const MAX_DIGESTS: usize = 10_000;
const MAX_DIGEST_CHARS: usize = 4096;

/// The stored program or the application that runs a statement.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Origin {
    Trigger(String),
    /// A routine or an event.
    Program(String),
    /// The application has sent the statement this often.
    Executions(u64),
}

pub(super) struct Statement {
    pub origin: Origin,
    pub old: SessionStatement,
    pub new: SessionStatement,
    pub lexer_mode: SqlMode,
    /// The application has sent exactly this text.
    pub is_verbatim: bool,
}

impl Statement {
    pub(super) fn tokens(&self) -> Vec<Token<'_>> {
        // Only statements that can be tokenised are collected, so the result is never empty.
        tokenize_or_empty(&self.old.sql, self.lexer_mode)
    }

    /// Returns whether the application has sent the statement to work with its data.
    pub(super) fn is_application_work(&self) -> bool {
        matches!(self.origin, Origin::Executions(_)) && !is_housekeeping(&self.tokens())
    }
}

/// Where the application's statements come from, or why there are none.
#[derive(Default)]
pub(super) enum StatementSource {
    #[default]
    Digests,
    DisabledDigests,
    /// The task's account needs this statement to read the digests.
    HiddenDigests {
        grant: String,
    },
    QueryLog,
}

#[derive(Default)]
pub(super) struct Workload {
    pub source: StatementSource,
    pub statements: Vec<Statement>,
    /// All known executions, including those whose text is lost.
    pub executions: u64,
    /// The names that digests have quoted.
    pub names: BTreeSet<String>,
}

impl Workload {
    pub(super) fn add_program(&mut self, MigratedObject { original, wanted }: &MigratedObject) {
        let origin = match original.key.kind {
            ObjectKind::View => return,
            ObjectKind::Trigger => Origin::Trigger(original.key.to_string()),
            _ => Origin::Program(original.key.to_string()),
        };

        let statements = |program: &Definition| {
            let in_session = |sql| SessionStatement {
                sql,
                database: Some(program.key.name.schema.clone()),
                sql_mode: Some(program.settings.sql_mode.clone()),
            };
            Vec::from_iter(extract_statements(&program.tokens()).into_iter().map(in_session))
        };

        let lexer_mode = original.settings.lexer_mode();
        for (old, new) in statements(original).into_iter().zip(statements(wanted)) {
            self.statements.push(Statement {
                origin: origin.clone(),
                old,
                new,
                lexer_mode,
                is_verbatim: false,
            });
        }
    }

    /// Adds the digests whose default database is migrated. The task selects such a database only for DDL.
    pub(super) async fn add_digests(&mut self, sides: &Sides<'_>, old: &TrialSession) -> Result<(), Failure> {
        let table = TableName::new("performance_schema", DIGESTS);
        if !old.info.is_on("performance_schema") {
            self.source = StatementSource::DisabledDigests;
            return Ok(());
        }
        if let Some(grant) = grant_digests(&old.info) {
            self.source = StatementSource::HiddenDigests { grant };
            return Ok(());
        }
        if sides.old.schemas.is_empty() {
            return Ok(());
        }

        let sample = if old.info.is_mysql_since([8, 0, 3]) { "QUERY_SAMPLE_TEXT" } else { "''" };
        // The row without a digest counts the statements for which the table had no room.
        let sql = format!(
            "SELECT IFNULL(SCHEMA_NAME, ''), IFNULL(LEFT(DIGEST_TEXT, {MAX_DIGEST_CHARS}), ''), \
             IF(LENGTH({sample}) < {MAX_DIGEST_CHARS}, {sample}, ''), COUNT_STAR - SUM_ERRORS AS n FROM {table} \
             WHERE (SCHEMA_NAME IN ({}) OR DIGEST IS NULL) AND COUNT_STAR > SUM_ERRORS ORDER BY n DESC LIMIT {MAX_DIGESTS}",
            Vec::from_iter(sides.old.schemas.iter().map(|schema| quote_string(schema))).join(", ")
        );
        let rows: Vec<(String, Vec<u8>, Vec<u8>, u64)> =
            old.link.rows("read the statement digests", sql).await?;

        for (database, digest, sample, count) in rows {
            let digest = String::from_utf8_lossy(&digest);
            let sample =
                String::from_utf8(sample).ok().filter(|text| !text.is_empty() && !text.ends_with("..."));
            let is_verbatim = sample.is_some();
            let sql = sample.or_else(|| restore_statement(&digest)).unwrap_or_default();

            // A digest does not show who has sent it, so on a server that a task has written to, all statements of the
            // kind that surrounds the task's DDL are skipped.
            let may_be_ours =
                sides.was_replicated_to && is_housekeeping(&tokenize_or_empty(&digest, SqlMode::default()));
            if !is_own_statement(&digest)
                && !may_be_ours
                && !mentions_database(&digest, &sides.channel.subtask.meta_schema)
            {
                self.add_executions(sides, Some(database), sql, count, is_verbatim)?;
            }
        }
        Ok(())
    }

    pub(super) fn add_logged(&mut self, sides: &Sides<'_>, logged: &LoggedStatement) -> Result<(), Failure> {
        let schemas = &sides.old.schemas;
        // A log that starts within a session lacks that session's default database. If only one database is migrated,
        // that one is assumed.
        let only = if logged.database.is_empty() && schemas.len() == 1 { schemas.first() } else { None };
        let database = schemas.get(&logged.database).or(only).cloned();
        let is_relevant =
            database.is_some() || schemas.iter().any(|schema| mentions_database(&logged.sql, schema));
        let is_own = logged.user == sides.old.account.user
            && (logged.database.is_empty()
                || is_housekeeping(&tokenize_or_empty(&logged.sql, SqlMode::default())));
        if is_relevant && !is_own && !is_own_statement(&logged.sql) {
            self.add_executions(sides, database, logged.sql.clone(), logged.count, true)?;
        }
        Ok(())
    }

    fn add_executions(
        &mut self,
        sides: &Sides<'_>,
        database: Option<String>,
        sql: String,
        count: u64,
        is_verbatim: bool,
    ) -> Result<(), Failure> {
        let has_escapes = !sides.old.info.variable("sql_mode").contains("NO_BACKSLASH_ESCAPES");
        let lexer_mode = SqlMode::from_bits(if has_escapes { 0 } else { SqlMode::NO_BACKSLASH_ESCAPES });
        let tokens = tokenize_or_empty(&sql, lexer_mode);

        // The statement is tried on the target, and any of its literals may be the value of an excluded column.
        if is_verbatim && sides.channel.rules.transform.excludes_columns() {
            let masked = restore_statement(&without_literals(&tokens)).unwrap_or_default();
            let is_verbatim = false;
            return self.add_executions(sides, database, masked, count, is_verbatim);
        }

        // DDL and transaction control do not count as workload, but a statement whose text is lost does.
        if tokens.is_empty() || is_tried(&tokens) {
            self.executions = self.executions.saturating_add(count);
        }
        if !is_tried(&tokens) {
            return Ok(());
        }
        if !is_verbatim {
            self.names.extend(unqualified_names(&tokens));
        }

        let old = SessionStatement { sql, database, sql_mode: None };
        let mut new = old.clone();
        if let Some(database) = &old.database {
            new.database = sides
                .new
                .counterparts(sides.channel, &TableName::schema_only(database))?
                .pop()
                .map(|name| name.schema);
        }
        self.statements.push(Statement {
            origin: Origin::Executions(count),
            old,
            new,
            lexer_mode,
            is_verbatim,
        });
        Ok(())
    }
}

/// Recognises the statements of an earlier check, or of an earlier migration to the server, so that they are skipped.
/// The application's statements of this kind are skipped too. They depend on their values, which a digest lacks, or on
/// a table that may be gone.
fn is_own_statement(text: &str) -> bool {
    [
        "SET @? =",
        "SET @dm_",
        "SET SESSION `sql_mode` =",
        "SET SESSION TRANSACTION READ",
        "DO `SETVAL`",
        "DO SETVAL",
        "SHOW CREATE ",
    ]
    .iter()
    .any(|start| text.starts_with(start))
}

/// Returns the statement that lets the task's account read the server's digests, if it needs one.
pub(crate) fn grant_digests(server: &ServerInfo) -> Option<String> {
    let table = TableName::new("performance_schema", DIGESTS);
    let is_missing = server.is_on("performance_schema") && !server.grants.has_on_table(&table, &["SELECT"]);
    is_missing.then(|| format!("GRANT SELECT ON {table} TO {}", server.grants.account()))
}
