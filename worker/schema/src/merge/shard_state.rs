//! The merge state that is kept for a shard between its DDL statements.

use std::collections::BTreeMap;

use super::alter_statement::{AlterStatement, ClauseKind};
use crate::{lex::tokenize_or_empty, model::TableModel, sql_mode::SqlMode};

/// How the columns of a shard differ from those of the merged table. Column names are in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShardMergeState {
    /// Columns whose value on the target may differ from the source's until the row is next changed.
    pub unreliable_columns: Vec<String>,
    /// Columns that the shard has dropped but whose old values remain on the target, each with
    /// [`MergeTurn::latest`] at the time of the drop.
    pub dropped_columns: BTreeMap<String, u64>,
    /// How often the shard has dropped each column, which shows whether another shard is ahead of it.
    pub drop_counts: BTreeMap<String, u32>,
    /// Columns that the shard's statements have created or dropped on the target, each with
    /// [`MergeTurn::latest`] at that time. The target has no older values in a column of that name.
    pub created_columns: BTreeMap<String, u64>,
    /// The target names of columns that another shard has already renamed, until this shard reaches the same
    /// statement, and the staging columns to which this shard writes.
    pub renamed: BTreeMap<String, String>,
}

/// A logical clock for DDL on the merged table. Each arrival of a source at a statement gets the next
/// sequence number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MergeTurn {
    /// The sequence number of this source's arrival.
    pub arrival: u64,
    /// The sequence number of the latest arrival of any source.
    pub latest: u64,
    /// The [`ShardMergeState::created_columns`] of all shards.
    pub created_columns: BTreeMap<String, u64>,
}

impl ShardMergeState {
    /// Records that a statement of the shard was skipped: the columns that it drops keep their old values on
    /// the target, and those that it adds or changes are no longer used to match rows.
    pub fn record_skipped(&mut self, sql: &str, turn: &MergeTurn) {
        let mut added = Vec::new();
        let mut dropped = Vec::new();
        for change in clause_kinds(sql) {
            match change {
                ClauseKind::AddColumn(name) => added.push(name.to_lowercase()),
                ClauseKind::DropColumn(name) => {
                    let target_name = self.renamed.remove(&name.to_lowercase());
                    dropped.push(target_name.unwrap_or(name).to_lowercase());
                }
                ClauseKind::ChangeColumn(from, to) => {
                    dropped.push(from.to_lowercase());
                    added.push(to.to_lowercase());
                }
                _ => {}
            }
        }

        self.dropped_columns.retain(|name, _| !added.contains(name));
        self.dropped_columns
            .extend(dropped.into_iter().filter(|name| !added.contains(name)).map(|name| (name, turn.latest)));
        self.unreliable_columns.extend(added);
    }

    /// Returns the [`TableModel::shape`] that the shard reports while it waits at `sql`, given its definition
    /// `after` the statement. Recreated columns have their staging names, so that other shards may drop the
    /// old columns.
    pub fn shape_while_waiting(&self, after: &TableModel, sql: &str) -> String {
        let changes = clause_kinds(sql);
        let drops = |name: &str| {
            let is_dropped_now = changes.iter().any(|change| match change {
                ClauseKind::DropColumn(column) => column.eq_ignore_ascii_case(name),
                _ => false,
            });
            is_dropped_now || self.dropped_columns.contains_key(&name.to_lowercase())
        };
        let recreated = changes.iter().filter_map(|change| match change {
            ClauseKind::AddColumn(name) if drops(name) => Some(name.as_str()),
            _ => None,
        });

        let mut next_state = self.clone();
        for change in &changes {
            if let ClauseKind::ChangeColumn(from, to) = change {
                next_state.record_rename(from, to);
            }
        }
        next_state.renamed.extend(recreated.map(|name| (name.to_lowercase(), self.next_staging_name(name))));
        after.with_renamed_columns(&next_state.renamed).shape()
    }
}

/// Returns the columns that the statements in `sql` add.
pub fn added_columns(sql: &str) -> Vec<String> {
    let added = clause_kinds(sql).into_iter().filter_map(|kind| match kind {
        ClauseKind::AddColumn(name) => Some(name),
        _ => None,
    });
    added.collect()
}

/// Returns the kind of each clause of the statements in `sql`. Omits the statements that cannot be split.
pub(super) fn clause_kinds(sql: &str) -> Vec<ClauseKind> {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    let statements = tokens
        .split(|token| token.is_punct(';'))
        .filter_map(|tokens| AlterStatement::parse(sql.get(tokens.first()?.start..tokens.last()?.end)?));
    statements.flat_map(|alter| alter.clauses).map(|clause| clause.kind).collect()
}
