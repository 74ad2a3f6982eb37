//! Decides which clauses of a shard's DDL run on the target, and when.

use super::holds::{Incompatibility, disturbs, lacks, takes_absence};
use super::notes::{MergeNotes, MergeTurn};
use super::parts::{Alter, Change, Part, as_modify, with_default, without_place};
use super::start::{Start, implicit, stand_in};
use crate::model::{Column, TableModel};
use crate::quote::quote_identifier;
use crate::row::Fit;
use crate::sql_mode::SqlMode;

/// Another shard of the merged table, or a group of shards with the same shape.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherShard {
    /// The name used in messages.
    pub name: String,
    /// The definition of the shard's next rows. If it is unknown, the shard is assumed to use the whole
    /// target table.
    pub shape: Option<TableModel>,
    /// Whether the shard is waiting at a DDL statement. If so, `shape` is its definition after the statement.
    pub stopped: bool,
    /// Whether the writer of the shard's rows learns of the change.
    pub ours: bool,
    /// The state of the shard's source.
    pub source: SourceOf,
}

/// The state of another shard's source.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum SourceOf {
    /// The source is replicating, or its state is unknown.
    #[default]
    Goes,
    /// The source is waiting at a statement that gives one of its shards this definition.
    Stands(TableModel),
    /// The source is the one whose statement is being merged.
    Same,
}

/// Merges the DDL of one shard into a target table that must keep accepting the rows of the other shards.
#[derive(Debug, Clone)]
pub struct Merge {
    pub(super) target: TableModel,
    /// The `SHOW CREATE TABLE` output of the target table.
    pub(super) create: String,
    pub(super) others: Vec<OtherShard>,
    /// The columns that a route's extract rules fill. If there are any, the operator has created the table
    /// and its keys.
    filled: Vec<String>,
    pub(super) notes: MergeNotes,
    turn: MergeTurn,
    pub(super) renames: Vec<(String, String)>,
}

impl Merge {
    /// Starts a merge for one shard. `create` is the `SHOW CREATE TABLE` output of `target`, and
    /// `extracted_columns` are filled by a route.
    pub fn new(
        target: TableModel,
        create: &str,
        others: Vec<OtherShard>,
        extracted_columns: Vec<String>,
        state: MergeNotes,
    ) -> Self {
        let (create, turn) = (create.to_owned(), MergeTurn::default());
        Self { target, create, others, filled: extracted_columns, notes: state, turn, renames: Vec::new() }
    }

    /// Sets the logical clock. Forgets the dropped columns that were since recreated on the target, because
    /// their old values are gone.
    #[must_use]
    pub fn in_turn(mut self, turn: MergeTurn) -> Self {
        self.notes.left.retain(|column, seen| turn.made.get(column).is_none_or(|made| *made <= *seen));
        self.turn = turn;
        self
    }

    /// Returns the shard state to store after the merged statements.
    pub fn into_notes(self) -> MergeNotes {
        self.notes
    }

    /// Checks that the target table accepts the rows of a newly created shard. The error describes the first
    /// incompatibility.
    pub fn takes(&self, shard: &TableModel) -> Result<(), String> {
        let target = self.target.without_columns(self.filled.iter().map(String::as_str));
        // The target's unique keys existed before the shard, so they do not count.
        let lacking = lacks(&target, shard)
            .into_iter()
            .find(|problem| !matches!(problem, Incompatibility::UniqueKey(_)));
        lacking
            .map_or(Ok(()), |problem| Err(format!("the new shard does not fit the merged table: {problem}")))
    }

    /// Returns the part of a routed statement to run on the target now, if any. An error is the reason why
    /// the statement must wait, and leaves the state unchanged.
    pub fn alter(&mut self, sql: &str) -> Result<Option<String>, String> {
        let before = self.clone();
        self.parts(sql).inspect_err(|_| *self = before)
    }

    /// Implements [`Self::merge_alter`], but may leave the state partly changed after an error.
    fn parts(&mut self, sql: &str) -> Result<Option<String>, String> {
        let mut alter =
            Alter::parse(sql).ok_or("the statement cannot be split into separate ALTER TABLE clauses")?;
        // An index may be listed before the column that it uses.
        alter.parts.sort_by_key(|part| match part.change {
            Change::DropKey(_) | Change::DropConstraint(_) => 0,
            Change::Option => 1,
            Change::Column(..) | Change::DropColumn(_) => 2,
            Change::AddColumn(_) => 3,
            _ => 4,
        });
        let mut whole = self.target.clone();
        let mut run = Vec::new();
        for part in &alter.parts {
            run.extend(self.part(&alter, part)?);
        }
        if run.is_empty() {
            return Ok(None);
        }
        let sql = alter.statement(&run);
        whole.apply_alter(&sql, SqlMode::default()).map_err(|e| e.to_string())?;
        Ok(Some(sql))
    }

    /// Returns the clause to run now in place of `clause`, if any. The error is the reason to wait.
    fn part(&mut self, alter: &Alter, clause: &Part) -> Result<Option<String>, String> {
        let clause = &clause.at_target(&self.notes.renamed);
        let text = &clause.text;
        match &clause.change {
            Change::AddColumn(name) => self.add_column(alter, text, name),
            Change::DropColumn(name) => self.drop_column(alter, text, name),
            Change::Column(from, to) if from.eq_ignore_ascii_case(to) => self.change_column(alter, text, to),
            Change::Column(from, to) => self.rename_column(alter, text, from, to),
            Change::Default(name) => {
                let exists = self.target.column(name).is_some();
                Ok(if exists { self.take(alter, text.clone()).ok() } else { None })
            }
            Change::AddKey => self.add_key(alter, text),
            Change::DropKey(name) => self.drop_key(alter, text, name),
            Change::RenameKey(from, _) => {
                let exists = self.target.keys.iter().any(|k| k.name.eq_ignore_ascii_case(from));
                Ok(if exists { self.take(alter, text.clone()).ok() } else { None })
            }
            Change::AddForeign => self.add_foreign(alter, text),
            Change::DropConstraint(name) => self.drop_constraint(alter, text, name),
            // The sources enforce CHECK constraints.
            Change::Check | Change::How => Ok(None),
            Change::Partitions if self.create.contains("PARTITION BY") => {
                Err("the partitions of the target table hold the rows of all shards".to_owned())
            }
            Change::Partitions => Ok(None),
            Change::Option => self.option(alter, text),
            Change::Other => {
                Err(format!("the clause `{text}` cannot be separated from the rest of the statement"))
            }
        }
    }

    /// Returns the target table as it would be after the clause `text`.
    pub(super) fn after(&self, alter: &Alter, text: &str) -> Result<TableModel, String> {
        let mut next = self.target.clone();
        let sql = alter.statement(&[text.to_owned()]);
        next.apply_alter(&sql, SqlMode::default()).map_err(|e| e.to_string())?;
        Ok(next)
    }

    /// Applies a clause to the model of the target and returns it. Fails without a change if another shard
    /// conflicts with the clause.
    pub(super) fn take(&mut self, alter: &Alter, text: String) -> Result<String, String> {
        let next = self.after(alter, &text)?;
        for other in &self.others {
            self.allows(other, &next)?;
        }
        self.target = next;
        Ok(text)
    }

    /// Checks that the shard `other` can keep replicating if the target table changes to `next`.
    fn allows(&self, other: &OtherShard, next: &TableModel) -> Result<(), String> {
        let shape = other.shape.as_ref().unwrap_or(&self.target);
        let before = lacks(&self.target, shape);
        if let Some(problem) = lacks(next, shape).into_iter().find(|problem| !before.contains(problem)) {
            return Err(format!("the rows of {} would not fit after the statement: {problem}", other.name));
        }
        // A shard with an unknown shape may lack any column, and a waiting shard may only be about to add it.
        let lacks = |c: &&Column| other.shape.as_ref().is_none_or(|shape| shape.column(&c.name).is_none());
        let absent = |c: &&Column| other.stopped || lacks(c);
        let both = next.columns.iter().filter(absent).filter_map(|c| Some((c, self.target.column(&c.name)?)));
        for (after, before) in both {
            if Start::of(after) != Start::of(before) || (takes_absence(before) && !takes_absence(after)) {
                let column = after.name.to_lowercase();
                return Err(format!(
                    "{} has no column {column} yet and relies on its current default",
                    other.name
                ));
            }
        }
        match disturbs(&self.target, next).filter(|_| !other.stopped && !other.ours) {
            Some(reason) => Err(format!("{} writes to the table, and {reason}", other.name)),
            None => Ok(()),
        }
    }

    /// Returns the clause, without its position if AFTER names a column that the target lacks.
    pub(super) fn placed(&self, alter: &Alter, text: &str) -> String {
        let bare = without_place(text);
        let lost = self.after(alter, text).is_err() && self.after(alter, &bare).is_ok();
        if lost { bare } else { text.to_owned() }
    }

    /// Returns the clause to run now, if any, for a shard's ADD COLUMN. If another shard has already added
    /// the column, the defaults must match, and the type is widened if necessary. The error is the reason to
    /// wait.
    fn add_column(&mut self, alter: &Alter, text: &str, name: &str) -> Result<Option<String>, String> {
        let Some(existing) = self.target.column(name).cloned() else {
            let text = self.placed(alter, text);
            let start = self.after(alter, &text)?.column(name).map(Start::of);
            if self.is_keyless() && matches!(start, Some(Start::Now | Start::Unknown)) {
                // Rows that got a non-constant default could not be distinguished from rows with an explicit
                // value.
                self.all_have(name)?;
            }
            let applied = self.take(alter, text.clone()).or_else(|reason| {
                // The other shards omit the column, so make its implicit default explicit until they have it.
                let next = self.after(alter, &text)?;
                let value = next.column(name).filter(|c| !takes_absence(c)).and_then(implicit);
                let value = value.ok_or_else(|| reason.clone())?;
                self.take(alter, with_default(&text, &value)).map_err(|_| reason)
            })?;
            self.has_made(name);
            return Ok(Some(applied));
        };
        let lower = name.to_lowercase();
        if self.notes.left.contains_key(&lower) {
            return Err(format!(
                "column {lower} was dropped from this shard, but the target keeps it for other shards, so \
                 adding it again would restore its old values"
            ));
        }
        // Derive the shard's definition of the column.
        let mut bare = self.target.without_columns(std::iter::once(name));
        let alone = alter.statement(&[without_place(text)]);
        bare.apply_alter(&alone, SqlMode::default()).map_err(|e| e.to_string())?;
        let requested = bare.column(name).cloned().ok_or("cannot find the column that the clause defines")?;
        let (ours, theirs) = (Start::of(&requested), Start::of(&existing));
        if !ours.agrees(&theirs) {
            return Err(format!(
                "column {lower} has a different default on this shard ({}) than on the target ({})",
                requested.default.as_deref().unwrap_or("no default"),
                existing.default.as_deref().unwrap_or("no default"),
            ));
        }
        // Another statement may have changed the column in this shard's rows since it was added.
        self.distrust(name, ours != Start::Now)?;
        if let Err(reason) = Fit::of(&requested, &existing) {
            let wider = as_modify(text).ok_or_else(|| format!("column {lower}: {reason}"))?;
            return self.take(alter, wider).map(Some).map_err(|e| format!("column {lower}: {reason}; {e}"));
        }
        if !requested.nullable && requested.default.is_none() && existing.default.is_some() {
            // If this is the last shard, the temporary default can be removed.
            let bare = format!("ALTER COLUMN {} DROP DEFAULT", quote_identifier(name));
            return Ok(self.take(alter, bare).ok());
        }
        Ok(None)
    }

    /// Returns the clause to run now, if any, for a shard's DROP COLUMN. While other shards need the column,
    /// it is kept, with a default if necessary. The error is the reason to wait.
    fn drop_column(&mut self, alter: &Alter, text: &str, name: &str) -> Result<Option<String>, String> {
        let lower = name.to_lowercase();
        self.notes.loose.retain(|n| *n != lower);
        self.notes.renamed.retain(|_, existing| !existing.eq_ignore_ascii_case(name));
        if self.turn.made.get(&lower).is_some_and(|made| *made >= self.turn.since) {
            // While this shard was waiting, another shard dropped and recreated the column for both.
            return Ok(None);
        }
        let Some(existing) = self.target.column(name).cloned() else {
            self.notes.left.remove(&lower);
            return Ok(None);
        };
        let reason = match self.take(alter, text.to_owned()) {
            Ok(text) => {
                self.notes.left.remove(&lower);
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
        let kept = match takes_absence(&existing) {
            true => None,
            false => {
                let value = stand_in(&existing).ok_or_else(|| reason.clone())?;
                let text = format!("ALTER COLUMN {} SET DEFAULT {value}", quote_identifier(name));
                Some(self.take(alter, text).map_err(|_| reason)?)
            }
        };
        self.notes.left.insert(lower, self.turn.seen);
        Ok(kept)
    }

    /// Returns the clause to run now, if any, for a shard's MODIFY COLUMN. A narrower type is deferred while
    /// other shards need the wider one. The error is the reason to wait.
    pub(super) fn change_column(
        &mut self,
        alter: &Alter,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let existing = self.column(name)?;
        let text = self.placed(alter, text);
        let requested = self
            .after(alter, &text)?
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
        if Fit::of(&existing, &requested).is_err() && Fit::of(&requested, &existing).is_err() {
            self.all_have(name)?;
        }
        // Shards that lack the column rely on its current default.
        let none = || implicit(&existing).filter(|_| !existing.nullable).unwrap_or_else(|| "NULL".to_owned());
        let default = existing.default.clone().unwrap_or_else(none);
        // NOT NULL DEFAULT NULL is invalid.
        let same_default = (requested.nullable || !default.eq_ignore_ascii_case("NULL"))
            .then(|| with_default(&text, &default));
        match self
            .take(alter, text)
            .or_else(|reason| same_default.and_then(|text| self.take(alter, text).ok()).ok_or(reason))
        {
            // A redundant MODIFY is cheap, and applies attributes that the model does not track, such as a
            // comment.
            Ok(text) => Ok(Some(text)),
            Err(reason) => {
                Fit::of(&requested, &existing).map_err(|_| reason)?;
                // The target column stays wider, so it does not reflect how the narrower type has changed
                // existing values.
                self.distrust(name, Fit::of(&existing, &requested).is_ok())?;
                Ok(None)
            }
        }
    }

    /// Records that this shard has created a column on the target.
    pub(super) fn has_made(&mut self, column: &str) {
        let lower = column.to_lowercase();
        self.notes.left.remove(&lower);
        self.notes.made.insert(lower, self.turn.seen);
    }

    /// Fails unless every other shard has the column. A shard without it may still be about to add its
    /// previous definition.
    pub(super) fn all_have(&self, column: &str) -> Result<(), String> {
        let lacks =
            |other: &&OtherShard| other.shape.as_ref().is_none_or(|shape| shape.column(column).is_none());
        let behind = self.others.iter().find(lacks);
        behind.map_or(Ok(()), |other| Err(format!("{} has not reached this change yet", other.name)))
    }

    /// Returns a table option clause if it should run now. The error is the reason to wait.
    fn option(&mut self, alter: &Alter, text: &str) -> Result<Option<String>, String> {
        let next = self.after(alter, text)?;
        if next == self.target {
            // Rebuilding one shard does not require rebuilding the merged table.
            let comment = text.trim_start().to_ascii_uppercase().starts_with("COMMENT");
            return Ok(comment.then(|| text.to_owned()));
        }
        let Err(reason) = self.take(alter, text.to_owned()) else { return Ok(Some(text.to_owned())) };
        for column in &next.columns {
            let existing = self.column(&column.name)?;
            if *column != existing {
                Fit::of(column, &existing).map_err(|_| reason.clone())?;
                self.distrust(&column.name, true)?;
            }
        }
        Ok(None)
    }

    /// Returns a copy of a column of the target table, or an error if it does not exist.
    pub(super) fn column(&self, name: &str) -> Result<Column, String> {
        self.target.column(name).cloned().ok_or_else(|| format!("the target table has no column {name}"))
    }

    /// Stops using a column to match this shard's rows, because its values on the target may differ. If the
    /// column is needed to identify rows, it stays in use, and this fails unless `values_equal` is set. In a
    /// table without a key, a wrong assumption then stops the task.
    fn distrust(&mut self, name: &str, values_equal: bool) -> Result<(), String> {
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
        if !self.notes.loose.contains(&lower) {
            self.notes.loose.push(lower);
        }
        Ok(())
    }

    pub(super) fn others(&self) -> &[OtherShard] {
        &self.others
    }

    fn is_keyless(&self) -> bool {
        self.target.identity_key().is_none()
    }

    /// Returns whether the operator has defined the target's unique keys, so that shards must not change
    /// them.
    pub(super) fn keys_are_given(&self) -> bool {
        !self.filled.is_empty()
    }

    pub(super) fn shows(&self, constraint: &str) -> bool {
        self.create.contains(&format!("CONSTRAINT {} CHECK", quote_identifier(constraint)))
    }
}
