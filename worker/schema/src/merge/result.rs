//! Checks the result of a merge: in which columns may the target differ from the shard?

use std::collections::BTreeSet;

use super::{
    already_applied::is_conditional,
    alter_statement::{AlterStatement, ClauseKind, column_name_after},
    compatibility::has_same_type,
    shard_merge::{OwnChange, ShardMerge},
};
use crate::{
    model::{Column, TableModel, keeps_values},
    sql_mode::SqlMode,
};

impl ShardMerge {
    /// Returns the columns whose values may differ between the shard and the target after the merged statements.
    pub fn doubtful_columns(&self) -> &BTreeSet<String> {
        &self.doubtful_columns
    }

    /// Derives the shard's definitions around `sql`. They stay unknown if the statement does not fit.
    pub(super) fn begin_own_change(&mut self, sql: &str) {
        self.own = self.definition.as_ref().and_then(|before| {
            let after = altered(before, sql)?.with_renamed_columns(&self.state.renamed);
            Some(OwnChange { before: before.with_renamed_columns(&self.state.renamed), after })
        });
    }

    /// Removes the clauses whose IF EXISTS or IF NOT EXISTS has left the shard as it was. The condition
    /// may have another result on the target.
    pub(super) fn remove_void_clauses(&self, alter: &mut AlterStatement) {
        let Some(before) = &self.definition else { return };
        alter.clauses.retain(|clause| {
            !is_conditional(&clause.text)
                || match &clause.kind {
                    ClauseKind::AddColumn(name) => before.column(name).is_none(),
                    ClauseKind::DropColumn(name) | ClauseKind::ChangeColumn(name, _) => {
                        before.column(name).is_some()
                    }
                    ClauseKind::AddKey | ClauseKind::DropKey(_) => {
                        self.own.as_ref().is_none_or(|own| own.before.keys != own.after.keys)
                    }
                    _ => true,
                }
        });
    }

    /// Compares each column that `sql` has changed on the shard with the merged table.
    pub(super) fn check_result(&mut self, sql: &str) {
        let before = self.definition.take();
        self.definition = before.as_ref().and_then(|before| altered(before, sql));
        if self.others.is_empty() {
            return;
        }

        let Some((before, after)) = before.zip(self.definition.clone()) else {
            return self.doubtful_columns.extend(self.state.unreliable_columns.clone());
        };

        for old in &before.columns {
            let Some(new) = column_name_after(sql, &old.name).and_then(|name| after.column(&name)) else {
                continue;
            };
            if new == old && !new.has_other_expression(old) {
                continue;
            }

            let name = self.state.renamed.get(&new.name.to_lowercase()).unwrap_or(&new.name).clone();
            let written = Column { name, ..new.clone() };
            // The target converts the values at another time than the shard, and possibly from another type, so any
            // conversion may give other values there.
            let is_converted = !keeps_values(old, new);
            let is_behind =
                !has_same_type(old, new) && self.others_agree_on(&written) && !self.target_has(&written);
            if is_converted || is_behind || self.computes_differently(&written) {
                self.doubtful_columns.insert(new.name.clone());
                self.stop_matching_by(&written.name);
            }
        }
    }

    /// Marks the generated columns of a new shard as doubtful if the target computes them differently.
    pub(super) fn doubt_other_expressions(&mut self, shard: &TableModel) {
        let differing = shard.columns.iter().filter(|column| self.computes_differently(column));
        let names = Vec::from_iter(differing.map(|column| column.name.clone()));
        self.doubtful_columns.extend(names);
    }

    /// Returns whether every other shard has a column of this name and type.
    pub(super) fn others_agree_on(&self, column: &Column) -> bool {
        self.others
            .iter()
            .all(|other| other.column(&column.name).is_some_and(|own| has_same_type(own, column)))
    }

    /// Returns whether the target has a column of this name and type. The user may have chosen its character set.
    fn target_has(&self, column: &Column) -> bool {
        let any_charset = Column { charset: None, ..column.clone() };
        self.target.column(&column.name).is_some_and(|existing| has_same_type(existing, &any_charset))
    }

    /// Returns whether the target generates a shard's column from another expression. A server rewrites an expression
    /// when it prints it, so the text of the shards that have defined the target's column counts too.
    pub(super) fn computes_differently(&self, column: &Column) -> bool {
        // A shard that waits at its own ADD COLUMN has not defined the target's column, so its text does not count.
        let holders = self.others.iter().filter(|other| !other.relies_on_default(column));
        let mut others = holders.filter_map(|other| other.column(&column.name)).peekable();
        let matches_others = others.peek().is_some() && others.all(|own| !own.has_other_expression(column));
        !matches_others
            && self.target.column(&column.name).is_some_and(|own| own.has_other_expression(column))
    }
}

/// Returns `table` after the statement `sql`, or `None` if the statement does not fit the table.
fn altered(table: &TableModel, sql: &str) -> Option<TableModel> {
    let mut after = table.clone();
    after.apply_alter(sql, SqlMode::default()).ok()?;
    Some(after)
}
