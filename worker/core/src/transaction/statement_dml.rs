//! Checks statement-format DML on tables that are not migrated, which Amazon RDS and tools such as
//! pt-table-checksum write continuously.
//!
//! Such a statement is skipped, unless it may have changed a migrated table through a trigger, a view or a
//! stored function.
use std::collections::{BTreeSet, HashSet};

use dm_proto::error::{Code, Scope};
use dm_schema::{SqlMode, TableName, ddl::called_functions, is_system_schema, lex::tokenize_or_empty};
use dm_worker_db::{failure::Failure, privileges::Grants, source::SourceCatalog};

use super::text::abbreviate_sql;
use crate::guards::visibility::{self, visibility_finding};

/// The cache is cleared when it exceeds this size.
const MAX_CACHED_NAMES: usize = 4096;

/// The tables and functions that the statement-format DML of one transaction refers to.
#[derive(Debug, Default)]
pub struct StatementDml {
    tables: BTreeSet<TableName>,
    functions: BTreeSet<String>,
    /// The databases in which those names may be stored functions.
    function_schemas: BTreeSet<String>,
    /// The last statement, for error messages.
    sql: String,
}

impl StatementDml {
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    /// Records the tables that a statement changes and the functions that it calls, unless all its tables are
    /// in system schemas. `schema` is its default database.
    pub fn add(&mut self, tables: &[TableName], schema: &str, sql: &str, mode: SqlMode) {
        // Servers allow no triggers on their own tables, so a statement on system schemas needs no check.
        if !tables.iter().all(|t| is_system_schema(&t.schema)) {
            self.tables.extend(tables.iter().cloned());
            self.functions.extend(called_functions(sql, mode));
            self.function_schemas.extend(function_schemas(tables, schema, sql, mode));
            sql.clone_into(&mut self.sql);
        }
    }

    /// Returns an error if the source account lacks the privileges to list the triggers or stored functions
    /// that the statements may have run.
    pub fn visibility_failure(&self, grants: &Grants) -> Option<Failure> {
        let tables: Vec<TableName> =
            self.tables.iter().filter(|table| !grants.sees_triggers(table)).cloned().collect();
        let hidden_schemas = self.function_schemas.iter().filter(|schema| !grants.sees_routines(schema));
        let schemas: Vec<TableName> = hidden_schemas.map(TableName::schema_only).collect();

        let hidden_triggers =
            visibility_finding(grants, Scope::Upstream, "the triggers", &["TRIGGER"], &tables);
        let hidden_objects = hidden_triggers.or_else(|| {
            visibility_finding(grants, Scope::Upstream, "the stored functions", &["EXECUTE"], &schemas)
        });
        hidden_objects.map(|cause| self.hidden_objects_failure(&cause))
    }

    /// Builds the error for statements that may have run the hidden objects which `cause` names.
    fn hidden_objects_failure(&self, cause: &Failure) -> Failure {
        let message = format!(
            "a change was logged as a statement and may have changed migrated tables indirectly: {}, origin SQL: [{}]",
            cause.error.message,
            abbreviate_sql(&self.sql)
        );
        Failure::new(Code::DmlStatement, message).workaround(format!(
            "{} Then run `resume-task`. If no such object writes to a migrated table, you can add `{}` to \
             `ignore-checking-items` instead.",
            cause.error.workaround,
            visibility::ITEM
        ))
    }
}

/// Returns the databases, other than system schemas, whose stored functions a statement may call. Any name
/// before a parenthesis counts as a call, except for `tables`. An unqualified name belongs to `default`.
fn function_schemas(tables: &[TableName], default: &str, sql: &str, mode: SqlMode) -> Vec<String> {
    let tokens = tokenize_or_empty(sql, mode);
    let mut schemas = Vec::new();
    for at in 1..tokens.len() {
        if !tokens[at].is_punct('(') || tokens[at - 1].is_word("VALUES") {
            continue;
        }
        let Some(name) = tokens[at - 1].identifier() else { continue };

        let schema = match &tokens[..at - 1] {
            [.., qualifier, dot] if dot.is_punct('.') => {
                qualifier.identifier().unwrap_or_default().into_owned()
            }
            _ => default.to_owned(),
        };

        // The column list of an INSERT follows the name of its table, which must not be taken for a function call.
        let is_table = tables.iter().any(|table| table.schema == schema && table.table == name);
        if !is_table && !schema.is_empty() && !is_system_schema(&schema) {
            schemas.push(schema);
        }
    }
    schemas
}

/// Caches the source tables and functions that are known to have no side effects on other tables.
#[derive(Debug, Default)]
pub struct SideEffectChecker {
    tables: HashSet<TableName>,
    functions: HashSet<String>,
}

impl SideEffectChecker {
    /// Fails if the statements may have changed other tables through a trigger, a view or a stored function
    /// on the source.
    pub async fn check(&mut self, changes: &StatementDml, source: &mut SourceCatalog) -> Result<(), Failure> {
        let found = self.find_side_effect(changes, source).await?;
        if found.is_some() || self.tables.len() + self.functions.len() > MAX_CACHED_NAMES {
            *self = Self::default();
        }

        match found {
            None => Ok(()),
            Some(what) => Err(Failure::new(
                Code::DmlStatement,
                format!(
                    "a change was logged as a statement and may have changed migrated tables through the \
                     source's {what}, origin SQL: [{}]",
                    abbreviate_sql(&changes.sql)
                ),
            )
            .workaround(
                "Set `binlog_format=ROW` on the source, including in sessions that are already open. Skip \
                 this transaction with `binlog skip`. If it changed migrated tables, then run \
                 `dmctl diff --repair` to write those changes.",
            )),
        }
    }

    /// Describes the first trigger, view or stored function that the statements may have run. Caches the names that
    /// have turned out to be harmless.
    async fn find_side_effect(
        &mut self,
        changes: &StatementDml,
        source: &mut SourceCatalog,
    ) -> Result<Option<String>, Failure> {
        for table in &changes.tables {
            if self.tables.contains(table) {
                continue;
            }
            if let Some(object) = source.find_trigger_or_view(table).await? {
                return Ok(Some(object));
            }
            self.tables.insert(table.clone());
        }

        for name in &changes.functions {
            if self.functions.contains(name) {
                continue;
            }
            if let Some(function) = source.find_stored_function(name).await? {
                return Ok(Some(function));
            }
            self.functions.insert(name.clone());
        }
        Ok(None)
    }
}
