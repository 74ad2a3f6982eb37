//! Keeps a task's `transform` the same for as long as the target has tables that were copied by it.
//!
//! The checkpoint stores the rules. Without that, a forgotten flag would let healing copy the excluded rows and columns.
//! A task resumes with other rules only if the target is also the exact result of the new ones:
//!
//! - The entry of a table may change while the target lacks the table, or while the task does not migrate it. The entry
//!   of a migrated table cannot lose its condition, or an excluded column that the source still has.
//! - A latin1 column without a choice may get `convert`, which is what it has had so far. It may change to or from `utf8`
//!   if it has only ASCII on the target, where both choices agree.
mod comparison;
mod latin1_readings;
mod record;
mod refusal;

use std::{collections::BTreeSet, time::Duration};

use dm_proto::{
    config::{SourceConfig, SubtaskConfig},
    error::Code,
};
use dm_schema::{TableName, quote_string};
use dm_worker_db::{
    catalog,
    connection::{QueryTimeout, SharedConnection},
    failure::Failure,
    source,
};
use mysql_async::Conn;

pub use self::record::read_stored_transform;
use self::{
    comparison::{Comparison, EntryPair, fold},
    latin1_readings::{ReinterpretedTable, list_reinterpreted_tables},
    record::StoredTransform,
    refusal::Refusal,
};
use crate::rules::Rules;

const SOURCE_CATALOG_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(120));
const TARGET_CATALOG_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(120));

/// The comparison of a subtask's rules with those of its checkpoint.
pub struct TransformCheck<'a> {
    pub subtask: &'a SubtaskConfig,
    pub source: &'a SourceConfig,
    /// The stored record, if the checkpoint has one.
    pub stored: Option<&'a [u8]>,
    /// Whether a load or the stream has begun, so that the target may have tables of the task.
    pub has_progress: bool,
}

/// A change of the rules that the catalogs of the servers allow.
pub struct TransformChange<'a> {
    subtask: &'a SubtaskConfig,
    stored: StoredTransform,
    updated: StoredTransform,
    /// The source tables whose entries have changed.
    restated: Vec<TableName>,
    reinterpreted: Vec<ReinterpretedTable>,
}

/// The changed entry of a table that the task migrates.
struct ChangedEntry {
    entry: EntryPair,
    target: TableName,
}

impl<'a> TransformCheck<'a> {
    /// Returns `None` if the checkpoint already has the subtask's rules, and fails if the task must not resume with them.
    /// Queries the servers only if the rules differ, and reads no rows.
    pub async fn find_change(&self) -> Result<Option<TransformChange<'a>>, Failure> {
        let subtask = self.subtask;
        let stored = StoredTransform::parse(self.stored)?;
        let case_sensitive = subtask.case_sensitive && !subtask.transform.tables.is_empty();
        if stored.rules == subtask.transform
            && stored.retired.is_empty()
            && stored.case_sensitive == case_sensitive
        {
            return Ok(None);
        }

        let refuse = |refusal: Refusal| refusal.into_failure(subtask, &stored);
        if self.has_progress
            && !stored.rules.tables.is_empty()
            && stored.case_sensitive != subtask.case_sensitive
        {
            return Err(case_sensitivity_error(subtask));
        }

        let comparison = Comparison::new(&stored, &subtask.transform, subtask.case_sensitive);
        if self.has_progress
            && let Some(reason) = comparison.common_difference()
        {
            return Err(refuse(Refusal::CommonRule(reason)));
        }

        let rules = Rules::new(subtask)?;
        let mut updated =
            StoredTransform { rules: subtask.transform.clone(), retired: Vec::new(), case_sensitive };
        let mut changed = Vec::new();
        for entry in comparison.changed_entries() {
            match rules.target_of(&entry.table)? {
                Some(target) => changed.push(ChangedEntry { entry, target }),
                None if !self.has_progress => {}
                None if entry.has_rules() => return Err(refuse(Refusal::UnknownTable(entry.table))),
                // The target keeps the table as it was copied, and a later selection may bring it back.
                None => updated.retired.push(entry.copied_with()),
            }
        }
        if let Some(refusal) = self.check_source(&changed).await? {
            return Err(refuse(refusal));
        }
        if let Some(refusal) = self.check_target(&changed).await? {
            return Err(refuse(refusal));
        }
        if updated == stored {
            return Ok(None);
        }

        let mut reinterpreted = Vec::new();
        if self.has_progress && comparison.has_utf8_choice() {
            reinterpreted = list_reinterpreted_tables(self.source, &comparison, &rules).await?;
        }
        let restated = changed.into_iter().map(|changed| changed.entry.table).collect();
        Ok(Some(TransformChange { subtask, stored, updated, restated, reinterpreted }))
    }

    /// Refuses an entry that names no table of the source, or that would let the task copy what it has left behind.
    ///
    /// A table that is missing on the target does not excuse a forgotten flag, because healing would copy it next.
    async fn check_source(&self, changed: &[ChangedEntry]) -> Result<Option<Refusal>, Failure> {
        // The pre-check of a new task has verified the names.
        let needs_check = |entry: &&EntryPair| self.has_progress || entry.may_lift_restriction();
        let entries = Vec::from_iter(changed.iter().map(|changed| &changed.entry).filter(needs_check));
        if entries.is_empty() {
            return Ok(None);
        }

        let mut conn = source::connect(self.source).await?;
        let names = Vec::from_iter(entries.iter().map(|entry| &entry.table));
        let listing = catalog::existing_tables(&mut conn, &names, !self.subtask.case_sensitive);
        let existing = SOURCE_CATALOG_TIMEOUT.query("cannot list the source's tables", listing).await?;

        for entry in entries {
            let table = &entry.table;
            if !existing.contains(table) {
                if entry.has_rules() {
                    return Ok(Some(Refusal::UnknownTable(table.clone())));
                }
            } else if entry.may_lift_restriction() {
                let listing = self.list_source_columns(&mut conn, table);
                let columns =
                    SOURCE_CATALOG_TIMEOUT.query("cannot list the source's columns", listing).await?;
                if entry.lifts_restriction(&columns) {
                    return Ok(Some(Refusal::LiftedRestriction(table.clone())));
                }
            }
        }
        Ok(None)
    }

    /// Returns the lower-case column names of the source tables that an entry for `table` matches.
    async fn list_source_columns(
        &self,
        conn: &mut Conn,
        table: &TableName,
    ) -> mysql_async::Result<BTreeSet<String>> {
        let is_candidate = |name: &String| name.to_lowercase() == table.schema.to_lowercase();
        let databases =
            BTreeSet::from_iter(catalog::list_user_databases(conn).await?.into_iter().filter(is_candidate));
        let condition = format!("LOWER(TABLE_NAME) = LOWER({})", quote_string(&table.table));
        let columns = catalog::list_columns(conn, &databases, &condition).await?;

        let case_sensitive = self.subtask.case_sensitive;
        let matching = columns
            .into_iter()
            .filter(|(owner, _)| fold(owner, case_sensitive) == fold(table, case_sensitive));
        Ok(matching.map(|(_, column)| column.to_lowercase()).collect())
    }

    /// Refuses an entry whose table the target has.
    async fn check_target(&self, changed: &[ChangedEntry]) -> Result<Option<Refusal>, Failure> {
        if changed.is_empty() || !self.has_progress {
            return Ok(None);
        }

        // A target with `lower_case_table_names` stores a name in lower case even if the rules distinguish case.
        let ignore_case = true;
        let mut conn = SharedConnection::new(self.subtask.target.clone());
        let names = Vec::from_iter(changed.iter().map(|changed| &changed.target));
        let listing = catalog::existing_tables(&mut conn, &names, ignore_case);
        let existing = TARGET_CATALOG_TIMEOUT.query("cannot list the target's tables", listing).await?;

        let copied = changed.iter().find(|changed| existing.contains(&changed.target));
        Ok(copied.map(|ChangedEntry { entry, target }| Refusal::CopiedTable {
            source: entry.table.clone(),
            target: target.clone(),
        }))
    }
}

impl TransformChange<'_> {
    /// Returns the source tables whose entries have changed, and that must therefore be copied again.
    pub fn restated_tables(&self) -> &[TableName] {
        &self.restated
    }

    /// Checks the target's rows, and returns the record that the checkpoint must store. The result is final only if
    /// nothing writes to the target meanwhile.
    pub async fn confirm(&self) -> Result<Vec<u8>, Failure> {
        for table in &self.reinterpreted {
            if let Some(column) = table.find_non_ascii_column(&self.subtask.target).await? {
                let refusal = Refusal::CopiedValues {
                    source: table.source.clone(),
                    target: table.target.clone(),
                    column,
                };
                return Err(refusal.into_failure(self.subtask, &self.stored));
            }
        }
        Ok(self.updated.encode())
    }
}

fn case_sensitivity_error(subtask: &SubtaskConfig) -> Failure {
    let message = "cannot resume with another value of `case-sensitive`, because it decides which tables the rules name";
    Failure::new(Code::TransformChanged, message)
        .workaround(format!("Set `case-sensitive` to {} again.", !subtask.case_sensitive))
}
