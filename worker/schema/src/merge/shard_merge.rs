//! Decides which clauses of a shard's DDL run on the target, and when.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    alter_statement::{AlterStatement, Clause, ClauseKind},
    compatibility::{Incompatibility, can_be_omitted, incompatibilities, lost_values, writer_conflict},
    shard_state::{MergeTurn, ShardMergeState, clause_kinds},
    split::extract_unique_key,
};
use crate::{
    model::{Column, TableModel, initial_value::InitialValue},
    quote::quote_identifier,
    row::ColumnFit,
    sql_mode::SqlMode,
};

/// Another shard of the merged table, or a group of shards with the same shape.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OtherShard {
    /// The name used in messages.
    pub name: String,
    /// The definition of the shard's next rows. If it is unknown, the shard is assumed to use the whole
    /// target table.
    pub shape: Option<TableModel>,
    /// Whether the shard is waiting at a DDL statement. If so, `shape` is its definition after the statement.
    pub is_waiting: bool,
    /// The columns that the statement of a waiting shard adds. If they are unknown, it may add any column.
    pub added_columns: Option<Vec<String>>,
    /// The shard's [`ShardMergeState::drop_counts`].
    pub drop_counts: BTreeMap<String, u32>,
    /// Whether the writer of the shard's rows learns of the change.
    pub writer_is_informed: bool,
    /// The state of the shard's source.
    pub source: ShardSourceState,
}

impl OtherShard {
    /// Returns the shard's definition of a column, if the shard is known to have the column.
    pub(super) fn column(&self, name: &str) -> Option<&Column> {
        self.shape.as_ref()?.column(name)
    }

    /// Returns whether the shard's rows on the target may have got the value of `column` from its default.
    pub(super) fn relies_on_default(&self, column: &Column) -> bool {
        let may_add =
            self.added_columns.as_ref().is_none_or(|added| added.iter().any(|name| column.is_named(name)));
        self.column(&column.name).is_none() || (self.is_waiting && may_add)
    }
}

/// The state of another shard's source.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum ShardSourceState {
    /// The source is replicating, or its state is unknown.
    #[default]
    Running,
    /// The source has suspended its writes to the table, and reads the target's definition again afterwards.
    Paused,
    /// The source is waiting at a statement that gives one of its shards this definition.
    Waiting(TableModel),
    /// The source is the one whose statement is being merged.
    Same,
}

/// A shard's definitions before and after one statement, with the target's column names.
#[derive(Debug, Clone)]
pub(super) struct OwnChange {
    pub before: TableModel,
    pub after: TableModel,
}

/// A column that must get its default in the shard's rows before the merged statements run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedReset {
    /// The column's name.
    pub column: String,
    /// Whether the other shards may be about to add the column again too. A staging column is then an alternative,
    /// whose cost does not depend on the number of rows.
    pub may_be_first_shard: bool,
}

/// Merges the DDL of one shard into a target table that must keep accepting the rows of the other shards.
#[derive(Debug, Clone)]
pub struct ShardMerge {
    pub(super) target: TableModel,
    /// The `SHOW CREATE TABLE` output of the target table.
    pub(super) create: String,
    pub(super) others: Vec<OtherShard>,
    /// The columns that a route's extract rules fill. If there are any, the operator has created the table
    /// and its keys.
    pub(super) extracted_columns: Vec<String>,
    pub(super) state: ShardMergeState,
    pub(super) turn: MergeTurn,
    pub(super) allows_staging: bool,
    /// Whether the operator has decided on the statement, which makes the table outdated.
    pub(super) is_forced: bool,
    pub(super) renames: Vec<(String, String)>,
    /// The shard's definition before its next statement, if known.
    pub(super) definition: Option<TableModel>,
    /// The shard's definitions around the statement that is being merged, if known.
    pub(super) own: Option<OwnChange>,
    pub(super) doubtful_columns: BTreeSet<String>,
    /// The columns to reset in the shard's rows, or `None` if the caller cannot do that.
    pub(super) resets: Option<Vec<PlannedReset>>,
    /// Why the target has rows that belong to no current shard, if it does.
    pub(super) kept_rows: Option<String>,
}

impl ShardMerge {
    /// Starts a merge for one shard. `create` is the `SHOW CREATE TABLE` output of `target`, and
    /// `extracted_columns` are filled by a route.
    pub fn new(
        target: TableModel,
        create: &str,
        others: Vec<OtherShard>,
        extracted_columns: Vec<String>,
        state: ShardMergeState,
    ) -> Self {
        Self {
            target,
            create: create.to_owned(),
            others,
            extracted_columns,
            state,
            turn: MergeTurn::default(),
            allows_staging: false,
            is_forced: false,
            renames: Vec::new(),
            definition: None,
            own: None,
            doubtful_columns: BTreeSet::new(),
            resets: None,
            kept_rows: None,
        }
    }

    /// Sets whether the merge may create a staging column for a column that the shard adds again.
    #[must_use]
    pub fn with_staging(self, allows_staging: bool) -> Self {
        Self { allows_staging, ..self }
    }

    /// Sets why the target has rows that belong to no current shard. Their columns are then neither dropped nor narrowed.
    #[must_use]
    pub fn with_kept_rows(self, kept_rows: Option<String>) -> Self {
        Self { kept_rows, ..self }
    }

    /// Sets the shard's definition before the first statement, with the source's column names.
    #[must_use]
    pub fn with_definition(self, definition: Option<TableModel>) -> Self {
        Self { definition, ..self }
    }

    /// Returns the shard state to store after the merged statements.
    pub fn into_state(self) -> ShardMergeState {
        self.state
    }

    /// Checks that the target table's columns accept the rows of a newly created shard. Unique keys are not
    /// compared. The error describes the first incompatibility.
    pub fn check_new_shard(&mut self, shard: &TableModel) -> Result<(), String> {
        self.doubt_other_expressions(shard);
        let target = self.target.without_columns(self.extracted_columns.iter().map(String::as_str));
        // The target's unique keys existed before the shard, so they do not count.
        let problem = incompatibilities(&target, shard)
            .into_iter()
            .find(|problem| !matches!(problem, Incompatibility::UniqueKey(_)));
        match problem {
            Some(problem) => Err(format!("the new shard does not fit the merged table: {problem}")),
            None => Ok(()),
        }
    }

    /// Returns the part of a routed statement to run on the target now, if any, and updates the shard state
    /// and the model of the target as if it had run. An error is the reason why the statement must wait, and
    /// leaves both unchanged.
    pub fn merge_alter(&mut self, sql: &str) -> Result<Option<String>, String> {
        let before = self.clone();
        let merged = self.merge_clauses(sql);
        if merged.is_err() {
            *self = before;
        }
        merged
    }

    /// Implements [`Self::merge_alter`], but may leave the state partly changed after an error.
    fn merge_clauses(&mut self, sql: &str) -> Result<Option<String>, String> {
        let mut alter = AlterStatement::parse(sql)
            .ok_or("the statement cannot be split into separate ALTER TABLE clauses")?;

        self.follow_missed_promotions(&clause_kinds(sql));
        self.require_promotions_followed()?;
        self.begin_own_change(sql);

        self.remove_void_clauses(&mut alter);
        if !self.others.is_empty() {
            // The column is added with the first shard, and its unique key with the last.
            let keys: Vec<Clause> = alter.clauses.iter_mut().filter_map(extract_unique_key).collect();
            alter.clauses.extend(keys);
        }
        alter.sort_clauses();

        let mut whole = self.target.clone();
        let mut run = Vec::new();
        for part in &alter.clauses {
            run.extend(self.merge_clause(&alter, part)?);
        }
        self.check_result(sql);
        if run.is_empty() {
            return Ok(None);
        }

        // The clauses were merged one by one, and must also be valid as one statement.
        let sql = alter.sql_with(&run);
        whole.apply_alter(&sql, SqlMode::default()).map_err(|e| e.to_string())?;
        Ok(Some(sql))
    }

    /// Returns the clause to run now in place of `clause`, if any. The error is the reason to wait.
    pub(super) fn merge_clause(
        &mut self,
        alter: &AlterStatement,
        clause: &Clause,
    ) -> Result<Option<String>, String> {
        let clause = &clause.with_target_names(&self.state.renamed);
        let text = &clause.text;
        match &clause.kind {
            ClauseKind::AddColumn(name) => self.add_or_recreate_column(alter, text, name),
            ClauseKind::DropColumn(name) => self.drop_column(alter, text, name),
            ClauseKind::ChangeColumn(from, to) if from.eq_ignore_ascii_case(to) => {
                self.change_column(alter, text, to)
            }
            ClauseKind::ChangeColumn(from, to) => self.rename_column(alter, text, from, to),
            ClauseKind::AlterColumn(name) => {
                let exists = self.target.column(name).is_some();
                Ok(if exists { self.try_apply(alter, text.clone()).ok() } else { None })
            }
            ClauseKind::AddKey => self.add_key(alter, text),
            ClauseKind::DropKey(name) => self.drop_key(alter, text, name),
            ClauseKind::RenameKey(from, _) => {
                let exists = self.target.keys.iter().any(|k| k.name.eq_ignore_ascii_case(from));
                Ok(if exists { self.try_apply(alter, text.clone()).ok() } else { None })
            }
            ClauseKind::AddForeignKey => self.add_foreign_key(alter, text),
            ClauseKind::DropConstraint(name) => self.drop_constraint(alter, text, name),
            // The sources enforce CHECK constraints, so the target does not need them.
            ClauseKind::AddCheck | ClauseKind::AlgorithmOrLock => Ok(None),
            ClauseKind::Partitions => self.change_partitions(text),
            ClauseKind::TableOption => self.change_table_option(alter, text),
            ClauseKind::Other => {
                Err(format!("the clause `{text}` cannot be separated from the rest of the statement"))
            }
        }
    }

    /// Returns the target table as it would be after the clause `text`.
    pub(super) fn target_after(&self, alter: &AlterStatement, text: &str) -> Result<TableModel, String> {
        let mut next = self.target.clone();
        let sql = alter.sql_with(&[text.to_owned()]);
        next.apply_alter(&sql, SqlMode::default()).map_err(|e| e.to_string())?;
        Ok(next)
    }

    /// Applies a clause to the model of the target and returns it. Fails without a change if another shard
    /// conflicts with the clause.
    pub(super) fn try_apply(&mut self, alter: &AlterStatement, text: String) -> Result<String, String> {
        let next = self.target_after(alter, &text)?;
        for other in &self.others {
            self.check_other_shard(other, &next)?;
        }

        if let Some(reason) = &self.kept_rows
            && let Some(loss) = lost_values(&self.target, &alter.sql_with(std::slice::from_ref(&text)))
        {
            return Err(format!(
                "the statement would {loss} in rows that no shard has any more, because {reason}"
            ));
        }

        self.target = next;
        Ok(text)
    }

    /// Checks that the shard `other` can keep replicating if the target table changes to `next`.
    fn check_other_shard(&self, other: &OtherShard, next: &TableModel) -> Result<(), String> {
        let shape = other.shape.as_ref().unwrap_or(&self.target);
        let before = incompatibilities(&self.target, shape);
        if let Some(problem) =
            incompatibilities(next, shape).into_iter().find(|problem| !before.contains(problem))
        {
            return Err(format!("the rows of {} would not fit after the statement: {problem}", other.name));
        }

        for (after, before) in next.columns.iter().filter_map(|c| Some((c, self.target.column(&c.name)?))) {
            let is_expected = |own: &Column| !own.has_other_expression(after);
            if before.has_other_expression(after) && !other.column(&after.name).is_none_or(is_expected) {
                return Err(format!("{} computes column {} with another expression", other.name, after.name));
            }
            if !other.relies_on_default(after) {
                continue;
            }
            if InitialValue::for_column(after) != InitialValue::for_column(before)
                || (can_be_omitted(before) && !can_be_omitted(after))
            {
                let column = after.name.to_lowercase();
                return Err(format!(
                    "{} has no column {column} yet and relies on its current default",
                    other.name
                ));
            }
        }

        let is_unaware = !other.is_waiting && !other.writer_is_informed;
        if is_unaware && let Some(reason) = writer_conflict(&self.target, next) {
            return Err(format!("{} writes to the table, and {reason}", other.name));
        }
        Ok(())
    }

    /// Returns whether a column was created on the target after this shard had reached its statement.
    pub(super) fn was_created_while_waiting(&self, lower: &str) -> bool {
        self.turn.created_columns.get(lower).is_some_and(|made| *made >= self.turn.arrival)
    }

    /// Records that this shard has created a column on the target.
    pub(super) fn record_created_column(&mut self, column: &str) {
        let lower = column.to_lowercase();
        self.state.forget_dropped(column);
        self.state.created_columns.insert(lower, self.turn.latest);
    }

    /// Fails unless every other shard has the column. A shard without it may still be about to add its
    /// previous definition.
    pub(super) fn require_column_in_all_shards(&self, column: &str) -> Result<(), String> {
        match self.others.iter().find(|other| other.column(column).is_none()) {
            Some(behind) => Err(format!("{} has not reached this change yet", behind.name)),
            None => Ok(()),
        }
    }

    /// Returns a table option clause if it should run now. The error is the reason to wait.
    fn change_table_option(&mut self, alter: &AlterStatement, text: &str) -> Result<Option<String>, String> {
        let next = self.target_after(alter, text)?;
        if next == self.target {
            // The option changes nothing in the model. Rebuilding one shard does not require rebuilding the merged
            // table, so only a COMMENT is passed on.
            let comment = text.trim_start().to_ascii_uppercase().starts_with("COMMENT");
            return Ok(comment.then(|| text.to_owned()));
        }

        // If another shard conflicts with the option, it is omitted, provided that the target's columns hold the
        // shard's new values. The columns that it would change are then not used to match rows.
        let Err(reason) = self.try_apply(alter, text.to_owned()) else { return Ok(Some(text.to_owned())) };
        for column in &next.columns {
            let existing = self.target_column(&column.name)?;
            if *column != existing {
                ColumnFit::between(column, &existing).map_err(|_| reason.clone())?;
                self.mark_unreliable(&column.name, true)?;
            }
        }
        Ok(None)
    }

    /// Returns a copy of a column of the target table, or an error if it does not exist.
    pub(super) fn target_column(&self, name: &str) -> Result<Column, String> {
        self.target.column(name).cloned().ok_or_else(|| format!("the target table has no column {name}"))
    }

    /// Stops using a column to match this shard's rows, because its values on the target may differ. If the
    /// column is needed to identify rows, it stays in use, and this fails unless `values_equal` is set. In a
    /// table without a key, a wrong assumption then stops the task.
    pub(super) fn mark_unreliable(&mut self, name: &str, values_equal: bool) -> Result<(), String> {
        if self.stop_matching_by(name) || values_equal {
            return Ok(());
        }

        let lower = name.to_lowercase();
        if self.is_keyless() {
            Err(format!(
                "the table has no key, so rows are matched by column {lower}, whose values may differ on the target"
            ))
        } else {
            Err(format!("column {lower} identifies the rows, and its values may differ on the target"))
        }
    }

    /// Stops using a column to match this shard's rows. Returns false if the rows cannot be identified without it.
    pub(super) fn stop_matching_by(&mut self, name: &str) -> bool {
        let lower = name.to_lowercase();
        let is_dispensable = self.target.identity_key().is_some_and(|(key, _)| !key.has_column(name));
        if is_dispensable && !self.state.unreliable_columns.contains(&lower) {
            self.state.unreliable_columns.push(lower);
        }
        is_dispensable
    }

    pub(super) fn others(&self) -> &[OtherShard] {
        &self.others
    }

    pub(super) fn is_keyless(&self) -> bool {
        self.target.identity_key().is_none()
    }

    /// Returns whether a route fills extracted columns, which implies that the operator has defined the
    /// target's unique keys. Shards must not change these keys.
    pub(super) fn has_operator_defined_keys(&self) -> bool {
        !self.extracted_columns.is_empty()
    }

    pub(super) fn has_check_constraint(&self, constraint: &str) -> bool {
        self.create.contains(&format!("CONSTRAINT {} CHECK", quote_identifier(constraint)))
    }
}
