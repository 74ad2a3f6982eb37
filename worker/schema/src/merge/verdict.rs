//! What of a shard's statement is executed at the target, and when.

use super::holds::{Incompatibility, disturbs, lacks, takes_absence};
use super::notes::{MergeNotes, MergeTurn};
use super::parts::{Alter, Change, Part, as_modify, with_default, without_place};
use super::start::{Start, implicit, stand_in};
use crate::model::{Column, TableModel};
use crate::quote::quote_identifier;
use crate::row::Fit;
use crate::sql_mode::SqlMode;

/// Another shard of the table, or several that are alike.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Other {
    /// For people.
    pub name: String,
    /// The definition that its next rows have; `None` where that is not known: then it may use all that the target has.
    pub shape: Option<TableModel>,
    /// It stands at a statement about the table, and has the shape after it.
    pub stopped: bool,
    /// Whoever writes its rows knows of the change.
    pub ours: bool,
    /// What its source does with its next statement about the table, at which it stands.
    pub source: SourceOf,
}

/// The source of another shard.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum SourceOf {
    /// Not known, or it does not stand still.
    #[default]
    Goes,
    /// It stands at a statement that leaves one of its shards so.
    Stands(TableModel),
    /// It is that of the shard whose statement is looked at.
    Same,
}

/// The target's table, and everybody whose rows it has to take.
#[derive(Debug, Clone)]
pub struct Merge {
    pub(super) target: TableModel,
    /// Its definition as the server shows it.
    pub(super) create: String,
    pub(super) others: Vec<Other>,
    /// Columns that a route fills: a person has made the table, and its keys.
    filled: Vec<String>,
    pub(super) notes: MergeNotes,
    turn: MergeTurn,
    pub(super) renames: Vec<(String, String)>,
}

impl Merge {
    /// `filled`: columns that a route fills.
    pub fn new(
        target: TableModel,
        create: &str,
        others: Vec<Other>,
        filled: Vec<String>,
        notes: MergeNotes,
    ) -> Self {
        let (create, turn) = (create.to_owned(), MergeTurn::default());
        Self { target, create, others, filled, notes, turn, renames: Vec::new() }
    }

    /// Columns that have come to the target anew have no former values.
    #[must_use]
    pub fn in_turn(mut self, turn: MergeTurn) -> Self {
        self.notes.left.retain(|column, seen| turn.made.get(column).is_none_or(|made| *made <= *seen));
        self.turn = turn;
        self
    }

    /// What is to be remembered after all statements.
    pub fn into_notes(self) -> MergeNotes {
        self.notes
    }

    /// Whether the rows of a shard that is made now have their place; the error names what they lack.
    pub fn takes(&self, shard: &TableModel) -> Result<(), String> {
        let target = self.target.without_columns(self.filled.iter().map(String::as_str));
        // Keys of the target are its own: they have been there before.
        let lacking =
            lacks(&target, shard).into_iter().find(|what| !matches!(what, Incompatibility::UniqueKey(_)));
        lacking.map_or(Ok(()), |what| Err(format!("the target's table lacks {what}")))
    }

    /// The part of a statement (with the target's names) that is executed now; `None`: nothing of it. The error says what it has to
    /// wait for; nothing is remembered then.
    pub fn alter(&mut self, sql: &str) -> Result<Option<String>, String> {
        let before = self.clone();
        self.parts(sql).inspect_err(|_| *self = before)
    }

    fn parts(&mut self, sql: &str) -> Result<Option<String>, String> {
        let mut alter = Alter::parse(sql).ok_or("it can't be split into single changes of a table")?;
        // A key may stand before its column.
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

    fn part(&mut self, alter: &Alter, part: &Part) -> Result<Option<String>, String> {
        let part = &part.at_target(&self.notes.renamed);
        let text = &part.text;
        match &part.change {
            Change::AddColumn(name) => self.add_column(alter, text, name),
            Change::DropColumn(name) => self.drop_column(alter, text, name),
            Change::Column(from, to) if from.eq_ignore_ascii_case(to) => self.change_column(alter, text, to),
            Change::Column(from, to) => self.rename_column(alter, text, from, to),
            Change::Default(name) => {
                let there = self.target.column(name).is_some();
                Ok(if there { self.take(alter, text.clone()).ok() } else { None })
            }
            Change::AddKey => self.add_key(alter, text),
            Change::DropKey(name) => self.drop_key(alter, text, name),
            Change::RenameKey(from, _) => {
                let there = self.target.keys.iter().any(|k| k.name.eq_ignore_ascii_case(from));
                Ok(if there { self.take(alter, text.clone()).ok() } else { None })
            }
            Change::AddForeign => self.add_foreign(alter, text),
            Change::DropConstraint(name) => self.drop_constraint(alter, text, name),
            // The sources see to it.
            Change::Check | Change::How => Ok(None),
            Change::Partitions if self.create.contains("PARTITION BY") => {
                Err("the partitions of the target's table hold the rows of all shards".to_owned())
            }
            Change::Partitions => Ok(None),
            Change::Option => self.option(alter, text),
            Change::Other => Err(format!("`{text}` can't be split from the rest of the statement")),
        }
    }

    /// The target's table after one part.
    pub(super) fn after(&self, alter: &Alter, text: &str) -> Result<TableModel, String> {
        let mut next = self.target.clone();
        let sql = alter.statement(&[text.to_owned()]);
        next.apply_alter(&sql, SqlMode::default()).map_err(|e| e.to_string())?;
        Ok(next)
    }

    /// Executes a part, if all others can live with it.
    pub(super) fn take(&mut self, alter: &Alter, text: String) -> Result<String, String> {
        let next = self.after(alter, &text)?;
        for other in &self.others {
            self.allows(other, &next)?;
        }
        self.target = next;
        Ok(text)
    }

    fn allows(&self, other: &Other, next: &TableModel) -> Result<(), String> {
        let shape = other.shape.as_ref().unwrap_or(&self.target);
        let before = lacks(&self.target, shape);
        if let Some(what) = lacks(next, shape).into_iter().find(|what| !before.contains(what)) {
            return Err(format!("the rows of {} would find {what}", other.name));
        }
        // What is not known of may lack any of them, and who stands at a statement is about to get them.
        let lacks = |c: &&Column| other.shape.as_ref().is_none_or(|shape| shape.column(&c.name).is_none());
        let absent = |c: &&Column| other.stopped || lacks(c);
        let both = next.columns.iter().filter(absent).filter_map(|c| Some((c, self.target.column(&c.name)?)));
        for (after, before) in both {
            if Start::of(after) != Start::of(before) || (takes_absence(before) && !takes_absence(after)) {
                let column = after.name.to_lowercase();
                return Err(format!("{} has no column {column} yet, and gets its default", other.name));
            }
        }
        match disturbs(&self.target, next).filter(|_| !other.stopped && !other.ours) {
            Some(why) => Err(format!("{} writes to the table, and {why}", other.name)),
            None => Ok(()),
        }
    }

    /// The part as it is, or without the place of its column where the target does not know that.
    pub(super) fn placed(&self, alter: &Alter, text: &str) -> String {
        let bare = without_place(text);
        let lost = self.after(alter, text).is_err() && self.after(alter, &bare).is_ok();
        if lost { bare } else { text.to_owned() }
    }

    fn add_column(&mut self, alter: &Alter, text: &str, name: &str) -> Result<Option<String>, String> {
        let Some(there) = self.target.column(name).cloned() else {
            let text = self.placed(alter, text);
            let start = self.after(alter, &text)?.column(name).map(Start::of);
            if self.is_keyless() && matches!(start, Some(Start::Now | Start::Unknown)) {
                // Nothing would tell rows of the others from those that have a value of their own there.
                self.all_have(name)?;
            }
            let taken = self.take(alter, text.clone()).or_else(|why| {
                // Rows of the others leave it out: until they have it, it has the default that the servers put in anyway.
                let next = self.after(alter, &text)?;
                let value = next.column(name).filter(|c| !takes_absence(c)).and_then(implicit);
                let value = value.ok_or_else(|| why.clone())?;
                self.take(alter, with_default(&text, &value)).map_err(|_| why)
            })?;
            self.has_made(name);
            return Ok(Some(taken));
        };
        let lower = name.to_lowercase();
        if self.notes.left.contains_key(&lower) {
            return Err(format!(
                "column {lower} was dropped from this shard, and the target still has it for others: rows of the shard would get \
                 their former values back"
            ));
        }
        // The column as the shard has it.
        let mut bare = self.target.without_columns(std::iter::once(name));
        let alone = alter.statement(&[without_place(text)]);
        bare.apply_alter(&alone, SqlMode::default()).map_err(|e| e.to_string())?;
        let asked = bare.column(name).cloned().ok_or("the column can't be found")?;
        let (ours, theirs) = (Start::of(&asked), Start::of(&there));
        if !ours.agrees(&theirs) {
            return Err(format!(
                "column {lower} begins with another value at this shard ({}) than at the target ({})",
                asked.default.as_deref().unwrap_or("no default"),
                there.default.as_deref().unwrap_or("no default"),
            ));
        }
        // By now its rows may have what another statement has put there.
        self.distrust(name, ours != Start::Now)?;
        if let Err(why) = Fit::of(&asked, &there) {
            let wider = as_modify(text).ok_or_else(|| format!("column {lower}: {why}"))?;
            return self.take(alter, wider).map(Some).map_err(|e| format!("column {lower}: {why}; {e}"));
        }
        if !asked.nullable && asked.default.is_none() && there.default.is_some() {
            // The last one: nobody needs the default any more.
            let bare = format!("ALTER COLUMN {} DROP DEFAULT", quote_identifier(name));
            return Ok(self.take(alter, bare).ok());
        }
        Ok(None)
    }

    fn drop_column(&mut self, alter: &Alter, text: &str, name: &str) -> Result<Option<String>, String> {
        let lower = name.to_lowercase();
        self.notes.loose.retain(|n| *n != lower);
        self.notes.renamed.retain(|_, there| !there.eq_ignore_ascii_case(name));
        if self.turn.made.get(&lower).is_some_and(|made| *made >= self.turn.since) {
            // While the shard stood here, another one has dropped the column for both, and made it anew.
            return Ok(None);
        }
        let Some(there) = self.target.column(name).cloned() else {
            self.notes.left.remove(&lower);
            return Ok(None);
        };
        let why = match self.take(alter, text.to_owned()) {
            Ok(text) => {
                self.notes.left.remove(&lower);
                return Ok(Some(text));
            }
            Err(why) => why,
        };
        if self.is_keyless() {
            return Err(format!("{why}; rows without a key are found by all columns"));
        }
        let has = |key: &crate::model::Key| {
            key.parts.iter().any(|p| p.column.as_ref().is_some_and(|c| there.is_named(c)))
        };
        if self.target.unique_keys().any(has) {
            return Err(format!("{why}; a unique key has it"));
        }
        let kept = match takes_absence(&there) {
            true => None,
            false => {
                let value = stand_in(&there).ok_or_else(|| why.clone())?;
                let text = format!("ALTER COLUMN {} SET DEFAULT {value}", quote_identifier(name));
                Some(self.take(alter, text).map_err(|_| why)?)
            }
        };
        self.notes.left.insert(lower, self.turn.seen);
        Ok(kept)
    }

    pub(super) fn change_column(
        &mut self,
        alter: &Alter,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let there = self.column(name)?;
        let text = self.placed(alter, text);
        let asked = self.after(alter, &text)?.column(name).cloned().ok_or("the column can't be found")?;
        if there.ty.kind.is_integer()
            && asked.ty.kind.is_text()
            && self.create.to_lowercase().contains("zerofill")
        {
            return Err(format!(
                "column {} may have leading zeros, which only a text keeps",
                name.to_lowercase()
            ));
        }
        if Fit::of(&there, &asked).is_err() && Fit::of(&asked, &there).is_err() {
            self.all_have(name)?;
        }
        // Shards without the column go on with its present default.
        let none = || implicit(&there).filter(|_| !there.nullable).unwrap_or_else(|| "NULL".to_owned());
        let default = there.default.clone().unwrap_or_else(none);
        // NOT NULL DEFAULT NULL is no definition.
        let same_default =
            (asked.nullable || !default.eq_ignore_ascii_case("NULL")).then(|| with_default(&text, &default));
        match self
            .take(alter, text)
            .or_else(|why| same_default.and_then(|text| self.take(alter, text).ok()).ok_or(why))
        {
            // Where nothing is left to change it costs nothing, and brings what is not looked at here, as a comment.
            Ok(text) => Ok(Some(text)),
            Err(why) => {
                Fit::of(&asked, &there).map_err(|_| why)?;
                // Wider than the shard needs it. What the narrower type does to a value is not seen at the target.
                self.distrust(name, Fit::of(&there, &asked).is_ok())?;
                Ok(None)
            }
        }
    }

    pub(super) fn has_made(&mut self, column: &str) {
        let lower = column.to_lowercase();
        self.notes.left.remove(&lower);
        self.notes.made.insert(lower, self.turn.seen);
    }

    /// Whoever lacks a column that has become another one may still be about to make the former.
    pub(super) fn all_have(&self, column: &str) -> Result<(), String> {
        let lacks = |other: &&Other| other.shape.as_ref().is_none_or(|shape| shape.column(column).is_none());
        let behind = self.others.iter().find(lacks);
        behind.map_or(Ok(()), |other| Err(format!("{} has not reached this change yet", other.name)))
    }

    fn option(&mut self, alter: &Alter, text: &str) -> Result<Option<String>, String> {
        let next = self.after(alter, text)?;
        if next == self.target {
            // What rebuilds a shard need not rebuild the table of all.
            let comment = text.trim_start().to_ascii_uppercase().starts_with("COMMENT");
            return Ok(comment.then(|| text.to_owned()));
        }
        let Err(why) = self.take(alter, text.to_owned()) else { return Ok(Some(text.to_owned())) };
        for column in &next.columns {
            let there = self.column(&column.name)?;
            if *column != there {
                Fit::of(column, &there).map_err(|_| why.clone())?;
                self.distrust(&column.name, true)?;
            }
        }
        Ok(None)
    }

    pub(super) fn column(&self, name: &str) -> Result<Column, String> {
        self.target.column(name).cloned().ok_or_else(|| format!("the target's table has no column {name}"))
    }

    /// From now on rows of the shard are not told apart by the column. `equal`: its values are the same as far as is known, which is
    /// enough where only the whole row says which is meant: there a miss stops the task.
    fn distrust(&mut self, name: &str, equal: bool) -> Result<(), String> {
        let lower = name.to_lowercase();
        let Some((key, _)) = self.target.identity_key() else {
            return match equal {
                true => Ok(()),
                false => {
                    Err(format!("rows without a key are told apart by column {lower}, whose values differ"))
                }
            };
        };
        let in_key =
            |part: &crate::model::KeyPart| part.column.as_ref().is_some_and(|c| c.to_lowercase() == lower);
        if key.parts.iter().any(in_key) {
            return if equal { Ok(()) } else { Err(format!("rows are found by column {lower}")) };
        }
        if !self.notes.loose.contains(&lower) {
            self.notes.loose.push(lower);
        }
        Ok(())
    }

    pub(super) fn others(&self) -> &[Other] {
        &self.others
    }

    fn is_keyless(&self) -> bool {
        self.target.identity_key().is_none()
    }

    pub(super) fn keys_are_given(&self) -> bool {
        !self.filled.is_empty()
    }

    pub(super) fn shows(&self, constraint: &str) -> bool {
        self.create.contains(&format!("CONSTRAINT {} CHECK", quote_identifier(constraint)))
    }
}
