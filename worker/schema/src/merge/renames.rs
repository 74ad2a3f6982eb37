//! Columns that get another name. A shard that still has the former one goes on: its rows are written under the new name until its own
//! statement comes.

use std::collections::BTreeMap;

use super::notes::MergeNotes;
use super::parts::{Alter, Change, Part, without_place};
use super::verdict::{Merge, Other, SourceOf};
use crate::lex::{Cursor, append, tokenize};
use crate::model::{Column, TableModel};
use crate::quote::quote_identifier;
use crate::row::Fit;
use crate::sql_mode::SqlMode;

impl Merge {
    pub(super) fn rename_column(
        &mut self,
        alter: &Alter,
        text: &str,
        from: &str,
        to: &str,
    ) -> Result<Option<String>, String> {
        if let Some(there) = self.notes.renamed.get(&from.to_lowercase()).cloned() {
            self.is_brought(alter, text, (from, to), &there)?;
            self.notes.follow(from, to);
            return self.narrowed(alter, text, &there);
        }
        match (self.target.column(from).is_some(), self.target.column(to).is_some()) {
            (true, false) => {
                self.others.iter_mut().for_each(|other| other.follow(from, to));
                self.all_have(to)?;
                let taken = self.take(alter, self.placed(alter, text));
                let text = taken.or_else(|why| self.name_first(alter, text, (from, to)).map_err(|_| why))?;
                self.has_made(to);
                self.renames.push((from.to_owned(), to.to_owned()));
                Ok(Some(text))
            }
            (true, true) => Err(format!("the target's table has both {from} and {to}")),
            (false, false) => Err(format!("the target's table has neither {from} nor {to}")),
            (false, true) => {
                // Another source has brought it, while all stood still.
                self.is_brought(alter, text, (from, to), to)?;
                self.others.iter_mut().for_each(|other| other.follow(from, to));
                self.renames.push((from.to_owned(), to.to_owned()));
                self.narrowed(alter, text, to)
            }
        }
    }

    /// Whether the column, which has its new name at the target already, holds what the statement makes of it.
    fn is_brought(
        &self,
        alter: &Alter,
        text: &str,
        (from, to): (&str, &str),
        there: &str,
    ) -> Result<(), String> {
        let column = self.target.column(there).cloned();
        let column = column.ok_or_else(|| format!("the target's table has no column {there}"))?;
        let mut before = self.clone();
        let back = format!("CHANGE COLUMN {} {} INT", quote_identifier(there), quote_identifier(from));
        before.target = before.after(alter, &back)?;
        if let Some(former) = before.target.columns.iter_mut().find(|c| c.is_named(from)) {
            *former = Column { name: from.to_owned(), ..column.clone() };
        }
        let asked = before.after(alter, &without_place(text))?.column(to).cloned();
        Fit::of(&asked.ok_or("the column can't be found")?, &column).map(drop).map_err(|reason| reason.text)
    }

    /// The new name now, and of the new type what all can live with.
    fn name_first(&mut self, alter: &Alter, text: &str, (from, to): (&str, &str)) -> Result<String, String> {
        let [from, quoted] = [from, to].map(quote_identifier);
        let lines = self.create.lines().map(str::trim);
        let former = lines.filter_map(|line| line.strip_prefix(&from)?.strip_prefix(' ')).next();
        let former = former.ok_or("the column's definition is not known")?.trim_end_matches(',').to_owned();
        let renamed = self.take(alter, format!("CHANGE COLUMN {from} {quoted} {former}"))?;
        let Some(definition) = definition(text) else { return Ok(renamed) };
        let modify = format!("MODIFY COLUMN {quoted} ");
        let changed = self.change_column(alter, &format!("{modify}{definition}"), to)?;
        let changed =
            changed.map(|text| text.strip_prefix(&modify).map(str::to_owned).ok_or("it can't be joined"));
        Ok(match changed.transpose()? {
            Some(definition) => format!("CHANGE COLUMN {from} {quoted} {definition}"),
            None => renamed,
        })
    }

    /// A column that is renamed already gets a narrower type once nobody needs the former one.
    fn narrowed(&mut self, alter: &Alter, text: &str, there: &str) -> Result<Option<String>, String> {
        let Some(definition) = definition(text) else { return Ok(None) };
        let modify = format!("MODIFY COLUMN {} {definition}", quote_identifier(there));
        let (now, next) = (self.column(there)?, self.after(alter, &modify)?);
        match next.column(there) {
            Some(asked) if Fit::of(&now, asked).is_err() => self.change_column(alter, &modify, there),
            _ => Ok(None),
        }
    }

    /// Columns of the target that have another name than before the statements. Shards of the same source that have the former one are
    /// written so from now on, see [`MergeNotes::renamed`].
    pub fn renames(&self) -> &[(String, String)] {
        &self.renames
    }
}

/// Columns that a statement renames.
pub fn renames_of(sql: &str) -> Vec<(String, String)> {
    let renames =
        Alter::parse(sql).into_iter().flat_map(|alter| alter.parts).filter_map(|part| match part.change {
            Change::Column(from, to) if !from.eq_ignore_ascii_case(&to) => Some((from, to)),
            _ => None,
        });
    renames.collect()
}

/// What CHANGE makes of a column, without its place.
fn definition(text: &str) -> Option<String> {
    let tokens = tokenize(text, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);
    if !c.eat_word("CHANGE") {
        return None;
    }
    c.eat_word("COLUMN");
    c.eat_words(&["IF", "EXISTS"]);
    c.take()?;
    c.take()?;
    text.get(c.offset()..).map(without_place)
}

impl Other {
    /// Its rows can be written under the new name: who writes them learns of it now, or with the statement at which it stands.
    fn follow(&mut self, from: &str, to: &str) {
        let knows = match &self.source {
            SourceOf::Same => true,
            SourceOf::Stands(after) => after.column(from).is_none() && after.column(to).is_some(),
            SourceOf::Goes => false,
        };
        if let Some(shape) = self.shape.as_mut().filter(|_| knows) {
            let renamed = BTreeMap::from([(from.to_lowercase(), to.to_owned())]);
            *shape = shape.with_names(&renamed);
        }
    }
}

impl Part {
    /// With the names that columns have at the target. A rename is looked at by itself.
    pub(super) fn at_target(&self, renamed: &BTreeMap<String, String>) -> Self {
        let there = |name: &str| renamed.get(&name.to_lowercase()).cloned();
        let change = match &self.change {
            Change::DropColumn(name) => there(name).map(Change::DropColumn),
            Change::Default(name) => there(name).map(Change::Default),
            Change::Column(from, to) if from.eq_ignore_ascii_case(to) => {
                there(from).map(|name| Change::Column(name.clone(), name))
            }
            Change::AddKey if !renamed.is_empty() => Some(Change::AddKey),
            _ => None,
        };
        let Some(change) = change else { return self.clone() };
        let tokens = tokenize(&self.text, SqlMode::default()).unwrap_or_default();
        // Of a key all names in brackets are columns; else the column comes first, and twice after CHANGE.
        let (in_brackets, most) = match &change {
            Change::AddKey => (true, usize::MAX),
            _ if self.text.to_ascii_uppercase().starts_with("CHANGE") => (false, 2),
            _ => (false, 1),
        };
        let (mut text, mut at, mut found, mut depth) = (String::new(), 0, 0, 0);
        for token in tokens.iter().skip(1) {
            depth += i32::from(token.is_punct('(')) - i32::from(token.is_punct(')'));
            let name = token.identifier().and_then(|name| there(&name));
            let Some(name) = name.filter(|_| found < most && (depth > 0 || !in_brackets)) else { continue };
            append(&mut text, self.text.get(at..token.start).unwrap_or_default());
            append(&mut text, &quote_identifier(&name));
            (at, found) = (token.end, found + 1);
        }
        append(&mut text, self.text.get(at..).unwrap_or_default());
        Self { text, change }
    }
}

impl MergeNotes {
    /// The shard itself renames a column that has its name at the target from another one.
    pub(super) fn follow(&mut self, from: &str, to: &str) {
        if let Some(there) = self.renamed.remove(&from.to_lowercase()).filter(|there| *there != to) {
            self.renamed.insert(to.to_lowercase(), there);
        }
    }
}

impl TableModel {
    /// With the names that its columns have at the target, by their own names in lower case.
    #[must_use]
    pub fn with_names(&self, renamed: &BTreeMap<String, String>) -> Self {
        let mut table = self.clone();
        for (from, to) in renamed {
            let Some(column) = self.column(from).filter(|_| self.column(to).is_none()) else { continue };
            let names = [&column.name, to].map(|name| quote_identifier(name));
            let sql = format!("ALTER TABLE t RENAME COLUMN {} TO {}", names[0], names[1]);
            let mut next = table.clone();
            if next.apply_alter(&sql, SqlMode::default()).is_ok() {
                table = next.renamed(self.name.clone());
            }
        }
        table
    }
}
