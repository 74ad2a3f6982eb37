//! Merges column renames. A shard that still has the old name keeps replicating: its rows are written under
//! the new name until it reaches the statement.

use std::collections::BTreeMap;

use super::{
    already_applied::equivalent_columns,
    alter_statement::{AlterStatement, Clause, ClauseKind, without_position},
    shard_merge::{OtherShard, ShardMerge, ShardSourceState},
    shard_state::{ShardMergeState, clause_kinds},
};
use crate::{
    alter_table::{Operation, first_clause},
    lex::{append, tokenize_or_empty},
    model::TableModel,
    quote::quote_identifier,
    sql_mode::SqlMode,
};

impl ShardMerge {
    /// Returns the clause to run now, if any, for a shard that renames column `from` to `to`. The error is
    /// the reason to wait.
    pub(super) fn rename_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        from: &str,
        to: &str,
    ) -> Result<Option<String>, String> {
        let text = &self.with_own_charset(text, from, to);
        if let Some(target_name) = self.state.renamed.get(&from.to_lowercase()).cloned() {
            self.state.record_rename(from, to);
            return self.redefine_renamed_column(alter, text, &target_name);
        }

        if let Some(unreliable) =
            self.state.unreliable_columns.iter_mut().find(|name| **name == from.to_lowercase())
        {
            *unreliable = to.to_lowercase();
        }

        match (self.target.column(from).is_some(), self.target.column(to).is_some()) {
            (true, false) => {
                self.follow_rename_in_other_shards(from, to);
                self.require_column_in_all_shards(to)?;

                let taken = self.try_apply(alter, self.with_valid_position(alter, text));
                let text = taken.or_else(|reason| {
                    self.rename_with_compatible_type(alter, text, from, to).map_err(|_| reason)
                })?;
                self.record_created_column(to);
                self.renames.push((from.to_owned(), to.to_owned()));
                Ok(Some(text))
            }
            (true, true) => Err(format!("the target table has both column {from} and column {to}")),
            (false, false) => Err(format!("the target table has neither column {from} nor column {to}")),
            (false, true) => {
                // Another source has applied the rename while all sources were waiting.
                self.follow_rename_in_other_shards(from, to);
                self.renames.push((from.to_owned(), to.to_owned()));
                self.redefine_renamed_column(alter, text, to)
            }
        }
    }

    fn follow_rename_in_other_shards(&mut self, from: &str, to: &str) {
        for other in &mut self.others {
            other.follow_rename(from, to);
        }
    }

    /// Returns a clause that renames the column, and changes its type only as far as all other shards allow.
    fn rename_with_compatible_type(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        from: &str,
        to: &str,
    ) -> Result<String, String> {
        let previous = self.printed_definition(from)?;
        let old_name = quote_identifier(from);
        let new_name = quote_identifier(to);
        let renamed = self.try_apply(alter, format!("CHANGE COLUMN {old_name} {new_name} {previous}"))?;

        // The type changes as it would with a MODIFY after the rename.
        let Some(requested) = changed_definition(text) else { return Ok(renamed) };
        let modify = format!("MODIFY COLUMN {new_name} ");
        let Some(modified) = self.change_column(alter, &format!("{modify}{requested}"), to)? else {
            return Ok(renamed);
        };

        let definition =
            modified.strip_prefix(&modify).ok_or("cannot combine the rename with the type change")?;
        Ok(format!("CHANGE COLUMN {old_name} {new_name} {definition}"))
    }

    /// Returns the type and attributes of a target column, as `SHOW CREATE TABLE` has printed them.
    pub(super) fn printed_definition(&self, column: &str) -> Result<String, String> {
        let name = quote_identifier(column);
        let definition =
            self.create.lines().find_map(|line| line.trim().strip_prefix(&name)?.strip_prefix(' '));
        let definition = definition.ok_or("cannot find the column in the definition of the target table")?;
        Ok(definition.trim_end_matches(',').to_owned())
    }

    /// Returns a clause that gives an already renamed column the shard's definition, as far as the other shards allow.
    fn redefine_renamed_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        target_name: &str,
    ) -> Result<Option<String>, String> {
        let current = self.target_column(target_name)?;
        let Some(definition) = changed_definition(text) else { return Ok(None) };
        let modify = format!("MODIFY COLUMN {} {definition}", quote_identifier(target_name));
        let next = self.target_after(alter, &modify)?;
        match next.column(target_name) {
            Some(requested)
                if !equivalent_columns(requested, &current) || requested.has_other_expression(&current) =>
            {
                self.change_column(alter, &modify, target_name)
            }
            _ => Ok(None),
        }
    }

    /// Returns the old and new names of the target columns that were renamed. The other shards of this source
    /// must write under the new names: see [`ShardMergeState::renamed`].
    pub fn renames(&self) -> &[(String, String)] {
        &self.renames
    }
}

/// Returns the old and new name of each column that a statement renames.
pub(super) fn column_renames(sql: &str) -> Vec<(String, String)> {
    let renames = clause_kinds(sql).into_iter().filter_map(|kind| match kind {
        ClauseKind::ChangeColumn(from, to) if !from.eq_ignore_ascii_case(&to) => Some((from, to)),
        _ => None,
    });
    renames.collect()
}

/// Returns the type and attributes in a CHANGE COLUMN clause, without FIRST or AFTER. Returns `None` for
/// other clauses.
fn changed_definition(text: &str) -> Option<String> {
    let clause = first_clause(text).filter(|clause| clause.operation == Operation::Change)?;

    // The old and the new name come first.
    let mut c = clause.operands();
    c.take()?;
    c.take()?;
    text.get(c.offset()..).map(without_position)
}

impl OtherShard {
    /// Renames a column in this shard's shape if its writer will learn the new name: because it has the same
    /// source, or because its source is waiting at the same rename.
    fn follow_rename(&mut self, from: &str, to: &str) {
        let knows = match &self.source {
            ShardSourceState::Same => true,
            ShardSourceState::Waiting(after) => after.column(from).is_none() && after.column(to).is_some(),
            ShardSourceState::Running | ShardSourceState::Paused => false,
        };
        if knows && let Some(shape) = &mut self.shape {
            let renamed = BTreeMap::from([(from.to_lowercase(), to.to_owned())]);
            *shape = shape.with_renamed_columns(&renamed);
        }
    }
}

impl Clause {
    /// Returns the clause with the column names that the target uses. A clause that itself renames a column
    /// is unchanged.
    pub(super) fn with_target_names(&self, renamed: &BTreeMap<String, String>) -> Self {
        let target_name = |name: &str| renamed.get(&name.to_lowercase()).cloned();
        let kind = match &self.kind {
            ClauseKind::DropColumn(name) => target_name(name).map(ClauseKind::DropColumn),
            ClauseKind::AlterColumn(name) => target_name(name).map(ClauseKind::AlterColumn),
            ClauseKind::ChangeColumn(from, to) if from.eq_ignore_ascii_case(to) => {
                target_name(from).map(|name| ClauseKind::ChangeColumn(name.clone(), name))
            }
            ClauseKind::AddKey if !renamed.is_empty() => Some(ClauseKind::AddKey),
            _ => None,
        };
        let Some(kind) = kind else { return self.clone() };

        // In an index, every name in parentheses is a column. In other clauses the column comes first, and
        // twice after CHANGE.
        let is_index = kind == ClauseKind::AddKey;
        let mut names_left = if is_index {
            usize::MAX
        } else if self.operation() == Operation::Change {
            2
        } else {
            1
        };

        let mut text = String::new();
        let mut at = 0;
        let mut depth = 0;
        for token in tokenize_or_empty(&self.text, SqlMode::default()).iter().skip(1) {
            depth += i32::from(token.is_punct('(')) - i32::from(token.is_punct(')'));
            if names_left == 0 || (is_index && depth <= 0) {
                continue;
            }
            let Some(name) = token.identifier().and_then(|name| target_name(&name)) else { continue };

            append(&mut text, self.text.get(at..token.start).unwrap_or_default());
            append(&mut text, &quote_identifier(&name));
            at = token.end;
            names_left -= 1;
        }
        append(&mut text, self.text.get(at..).unwrap_or_default());
        Self { text, kind }
    }
}

impl ShardMergeState {
    /// Updates the name mapping when this shard renames a column that another shard has already renamed on
    /// the target.
    pub(super) fn record_rename(&mut self, from: &str, to: &str) {
        if let Some(target_name) =
            self.renamed.remove(&from.to_lowercase()).filter(|target_name| *target_name != to)
        {
            self.renamed.insert(to.to_lowercase(), target_name);
        }
    }
}

impl TableModel {
    /// Returns a copy with renamed columns. `renamed` maps lower-case source names to target names. An entry
    /// is ignored if the column is missing or the new name is in use.
    #[must_use]
    pub fn with_renamed_columns(&self, renamed: &BTreeMap<String, String>) -> Self {
        let mut table = self.clone();
        for (from, to) in renamed {
            let Some(column) = self.column(from) else { continue };
            if self.column(to).is_some() {
                continue;
            }

            let sql = format!(
                "ALTER TABLE t RENAME COLUMN {} TO {}",
                quote_identifier(&column.name),
                quote_identifier(to)
            );
            let mut next = table.clone();
            if next.apply_alter(&sql, SqlMode::default()).is_ok() {
                table = next.renamed(self.name.clone());
            }
        }
        table
    }
}
