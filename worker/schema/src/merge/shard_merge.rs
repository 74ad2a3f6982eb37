//! Decides which clauses of a shard's DDL run on the target, and when.

use super::{
    alter_statement::{AlterStatement, Clause, ClauseKind, add_as_modify, with_default, without_position},
    compatibility::{Incompatibility, can_be_omitted, incompatibilities, writer_conflict},
    shard_state::{MergeTurn, ShardMergeState, clause_kinds},
    staging::generation_of,
};
use crate::{
    model::{
        Column, TableModel,
        initial_value::{InitialValue, implicit_default, placeholder_default},
    },
    quote::quote_identifier,
    row::ColumnFit,
    sql_mode::SqlMode,
};

/// Another shard of the merged table, or a group of shards with the same shape.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherShard {
    /// The name used in messages.
    pub name: String,
    /// The definition of the shard's next rows. If it is unknown, the shard is assumed to use the whole
    /// target table.
    pub shape: Option<TableModel>,
    /// Whether the shard is waiting at a DDL statement. If so, `shape` is its definition after the statement.
    pub is_waiting: bool,
    /// Whether the writer of the shard's rows learns of the change.
    pub writer_is_informed: bool,
    /// The state of the shard's source.
    pub source: ShardSourceState,
}

/// The state of another shard's source.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum ShardSourceState {
    /// The source is replicating, or its state is unknown.
    #[default]
    Running,
    /// The source is waiting at a statement that gives one of its shards this definition.
    Waiting(TableModel),
    /// The source is the one whose statement is being merged.
    Same,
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
    extracted_columns: Vec<String>,
    pub(super) state: ShardMergeState,
    pub(super) turn: MergeTurn,
    pub(super) allows_staging: bool,
    pub(super) renames: Vec<(String, String)>,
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
        let (create, turn) = (create.to_owned(), MergeTurn::default());
        Self {
            target,
            create,
            others,
            extracted_columns,
            state,
            turn,
            allows_staging: false,
            renames: Vec::new(),
        }
    }

    /// Sets the sequence numbers that order this shard's DDL among that of the other shards. Forgets the
    /// dropped columns that were since recreated on the target, because their old values are gone.
    #[must_use]
    pub fn with_turn(mut self, turn: MergeTurn) -> Self {
        self.state.dropped_columns.retain(|dropped, seen| {
            let mut newer = turn.created_columns.iter().filter(|(_, made)| **made > *seen);
            !newer.any(|(column, _)| column == dropped || generation_of(dropped, column).is_some())
        });
        self.turn = turn;
        self
    }

    /// Sets whether the merge may create a staging column for a column that the shard adds again.
    #[must_use]
    pub fn with_staging(self, allows_staging: bool) -> Self {
        Self { allows_staging, ..self }
    }

    /// Returns the shard state to store after the merged statements.
    pub fn into_state(self) -> ShardMergeState {
        self.state
    }

    /// Checks that the target table's columns accept the rows of a newly created shard. Unique keys are not
    /// compared. The error describes the first incompatibility.
    pub fn check_new_shard(&self, shard: &TableModel) -> Result<(), String> {
        let target = self.target.without_columns(self.extracted_columns.iter().map(String::as_str));
        // The target's unique keys existed before the shard, so they do not count.
        let lacking = incompatibilities(&target, shard)
            .into_iter()
            .find(|problem| !matches!(problem, Incompatibility::UniqueKey(_)));
        lacking
            .map_or(Ok(()), |problem| Err(format!("the new shard does not fit the merged table: {problem}")))
    }

    /// Returns the part of a routed statement to run on the target now, if any, and updates the shard state
    /// and the model of the target as if it had run. An error is the reason why the statement must wait, and
    /// leaves both unchanged.
    pub fn merge_alter(&mut self, sql: &str) -> Result<Option<String>, String> {
        let before = self.clone();
        self.merge_clauses(sql).inspect_err(|_| *self = before)
    }

    /// Implements [`Self::merge_alter`], but may leave the state partly changed after an error.
    fn merge_clauses(&mut self, sql: &str) -> Result<Option<String>, String> {
        let mut alter = AlterStatement::parse(sql)
            .ok_or("the statement cannot be split into separate ALTER TABLE clauses")?;
        self.follow_missed_promotions(&clause_kinds(sql));
        self.require_promotions_followed()?;
        alter.sort_clauses();
        let mut whole = self.target.clone();
        let mut run = Vec::new();
        for part in &alter.clauses {
            run.extend(self.merge_clause(&alter, part)?);
        }
        if run.is_empty() {
            return Ok(None);
        }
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
            // The sources enforce CHECK constraints.
            ClauseKind::AddCheck | ClauseKind::AlgorithmOrLock => Ok(None),
            ClauseKind::Partitions if self.create.contains("PARTITION BY") => {
                Err("the partitions of the target table hold the rows of all shards".to_owned())
            }
            ClauseKind::Partitions => Ok(None),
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
        // A shard with an unknown shape may lack any column, and a waiting shard may only be about to add it.
        let lacks = |c: &&Column| other.shape.as_ref().is_none_or(|shape| shape.column(&c.name).is_none());
        let absent = |c: &&Column| other.is_waiting || lacks(c);
        let both = next.columns.iter().filter(absent).filter_map(|c| Some((c, self.target.column(&c.name)?)));
        for (after, before) in both {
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
        match writer_conflict(&self.target, next).filter(|_| !other.is_waiting && !other.writer_is_informed) {
            Some(reason) => Err(format!("{} writes to the table, and {reason}", other.name)),
            None => Ok(()),
        }
    }

    /// Returns the clause, without its position if AFTER names a column that the target lacks.
    pub(super) fn with_valid_position(&self, alter: &AlterStatement, text: &str) -> String {
        let bare = without_position(text);
        let lost = self.target_after(alter, text).is_err() && self.target_after(alter, &bare).is_ok();
        if lost { bare } else { text.to_owned() }
    }

    /// Returns the clause to run now, if any, for a shard's ADD COLUMN. If another shard has already added
    /// the column, the defaults must match, and the type is widened if necessary. The error is the reason to
    /// wait.
    pub(super) fn add_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let Some(existing) = self.target.column(name).cloned() else {
            let text = self.with_valid_position(alter, text);
            let start = self.target_after(alter, &text)?.column(name).map(InitialValue::for_column);
            if self.is_keyless() && matches!(start, Some(InitialValue::Now | InitialValue::Unknown)) {
                // Rows that got a non-constant default could not be distinguished from rows with an explicit
                // value.
                self.require_column_in_all_shards(name)?;
            }
            let applied = self.try_apply(alter, text.clone()).or_else(|reason| {
                // The other shards omit the column, so make its implicit default explicit until they have it.
                let next = self.target_after(alter, &text)?;
                let value = next.column(name).filter(|c| !can_be_omitted(c)).and_then(implicit_default);
                let value = value.ok_or_else(|| reason.clone())?;
                self.try_apply(alter, with_default(&text, &value)).map_err(|_| reason)
            })?;
            self.record_created_column(name);
            return Ok(Some(applied));
        };
        let lower = name.to_lowercase();
        // Derive the shard's definition of the column.
        let mut bare = self.target.without_columns(std::iter::once(name));
        let alone = alter.sql_with(&[without_position(text)]);
        bare.apply_alter(&alone, SqlMode::default()).map_err(|e| e.to_string())?;
        let requested = bare.column(name).cloned().ok_or("cannot find the column that the clause defines")?;
        let (ours, theirs) = (InitialValue::for_column(&requested), InitialValue::for_column(&existing));
        if !ours.is_known_equal(&theirs) {
            return Err(format!(
                "column {lower} has a different default on this shard ({}) than on the target ({})",
                requested.default.as_deref().unwrap_or("no default"),
                existing.default.as_deref().unwrap_or("no default"),
            ));
        }
        // Another statement may have changed the column in this shard's rows since it was added.
        self.mark_unreliable(name, ours != InitialValue::Now)?;
        if let Err(reason) = ColumnFit::between(&requested, &existing) {
            let wider = add_as_modify(text).ok_or_else(|| format!("column {lower}: {reason}"))?;
            return self
                .try_apply(alter, wider)
                .map(Some)
                .map_err(|e| format!("column {lower}: {reason}; {e}"));
        }
        if !requested.nullable && requested.default.is_none() && existing.default.is_some() {
            // If this is the last shard, the temporary default can be removed.
            let bare = format!("ALTER COLUMN {} DROP DEFAULT", quote_identifier(name));
            return Ok(self.try_apply(alter, bare).ok());
        }
        Ok(None)
    }

    /// Returns the clause to run now, if any, for a shard's DROP COLUMN. While other shards need the column,
    /// it is kept, with a default if necessary. The error is the reason to wait.
    fn drop_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let lower = name.to_lowercase();
        self.state.unreliable_columns.retain(|n| *n != lower);
        self.state.renamed.retain(|_, existing| !existing.eq_ignore_ascii_case(name));
        if self.was_created_while_waiting(&lower) {
            // While this shard was waiting, another shard dropped and recreated the column for both.
            return Ok(None);
        }
        let Some(existing) = self.target.column(name).cloned() else {
            self.record_removed_column(lower);
            return Ok(None);
        };
        let reason = match self.try_apply(alter, text.to_owned()) {
            Ok(text) => {
                self.record_removed_column(lower);
                return Ok(Some(text));
            }
            Err(reason) => reason,
        };
        if self.is_keyless() {
            return Err(format!(
                "{reason}; the drop cannot be deferred, because rows without a key are matched by all columns"
            ));
        }
        let has = |key: &crate::model::Key| {
            key.parts.iter().any(|p| p.column.as_ref().is_some_and(|c| existing.is_named(c)))
        };
        if self.target.unique_keys().any(has) {
            return Err(format!(
                "{reason}; the drop cannot be deferred, because the column is part of a unique key"
            ));
        }
        let kept = match can_be_omitted(&existing) {
            true => None,
            false => {
                let value = placeholder_default(&existing).ok_or_else(|| reason.clone())?;
                let text = format!("ALTER COLUMN {} SET DEFAULT {value}", quote_identifier(name));
                Some(self.try_apply(alter, text).map_err(|_| reason)?)
            }
        };
        self.state.dropped_columns.insert(lower, self.turn.latest);
        Ok(kept)
    }

    /// Returns the clause to run now, if any, for a shard's MODIFY COLUMN. A narrower type is deferred while
    /// other shards need the wider one. The error is the reason to wait.
    pub(super) fn change_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let existing = self.target_column(name)?;
        let text = self.with_valid_position(alter, text);
        let requested = self
            .target_after(alter, &text)?
            .column(name)
            .cloned()
            .ok_or("cannot find the column that the clause defines")?;
        if existing.ty.kind.is_integer()
            && requested.ty.kind.is_text()
            && self.create.to_lowercase().contains("zerofill")
        {
            return Err(format!(
                "column {} may be ZEROFILL, so converting it to a string type may add leading zeros",
                name.to_lowercase()
            ));
        }
        if ColumnFit::between(&existing, &requested).is_err()
            && ColumnFit::between(&requested, &existing).is_err()
        {
            self.require_column_in_all_shards(name)?;
        }
        // Shards that lack the column rely on its current default.
        let none = || {
            implicit_default(&existing).filter(|_| !existing.nullable).unwrap_or_else(|| "NULL".to_owned())
        };
        let default = existing.default.clone().unwrap_or_else(none);
        // NOT NULL DEFAULT NULL is invalid.
        let same_default = (requested.nullable || !default.eq_ignore_ascii_case("NULL"))
            .then(|| with_default(&text, &default));
        match self
            .try_apply(alter, text)
            .or_else(|reason| same_default.and_then(|text| self.try_apply(alter, text).ok()).ok_or(reason))
        {
            // A redundant MODIFY is cheap, and applies attributes that the model does not track, such as a
            // comment.
            Ok(text) => Ok(Some(text)),
            Err(reason) => {
                ColumnFit::between(&requested, &existing).map_err(|_| reason)?;
                // The target column stays wider, so it does not reflect how the narrower type has changed
                // existing values.
                self.mark_unreliable(name, ColumnFit::between(&existing, &requested).is_ok())?;
                Ok(None)
            }
        }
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
        let lacks =
            |other: &&OtherShard| other.shape.as_ref().is_none_or(|shape| shape.column(column).is_none());
        let behind = self.others.iter().find(lacks);
        behind.map_or(Ok(()), |other| Err(format!("{} has not reached this change yet", other.name)))
    }

    /// Returns a table option clause if it should run now. The error is the reason to wait.
    fn change_table_option(&mut self, alter: &AlterStatement, text: &str) -> Result<Option<String>, String> {
        let next = self.target_after(alter, text)?;
        if next == self.target {
            // Rebuilding one shard does not require rebuilding the merged table.
            let comment = text.trim_start().to_ascii_uppercase().starts_with("COMMENT");
            return Ok(comment.then(|| text.to_owned()));
        }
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
    fn mark_unreliable(&mut self, name: &str, values_equal: bool) -> Result<(), String> {
        let lower = name.to_lowercase();
        let Some((key, _)) = self.target.identity_key() else {
            return match values_equal {
                true => Ok(()),
                false => Err(format!(
                    "the table has no key, so rows are matched by column {lower}, whose values may differ \
                     on the target"
                )),
            };
        };
        let in_key =
            |part: &crate::model::KeyPart| part.column.as_ref().is_some_and(|c| c.to_lowercase() == lower);
        if key.parts.iter().any(in_key) {
            return if values_equal {
                Ok(())
            } else {
                Err(format!("column {lower} identifies the rows, and its values may differ on the target"))
            };
        }
        if !self.state.unreliable_columns.contains(&lower) {
            self.state.unreliable_columns.push(lower);
        }
        Ok(())
    }

    pub(super) fn others(&self) -> &[OtherShard] {
        &self.others
    }

    fn is_keyless(&self) -> bool {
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
