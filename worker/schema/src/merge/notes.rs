//! The merge state that is kept for a shard between its DDL statements.

use std::collections::BTreeMap;

use super::parts::{Alter, Change};
use crate::model::TableModel;

/// How the columns of a shard differ from those of the merged table. Column names are in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MergeNotes {
    /// Columns whose value on the target may differ from the source's until the row is next changed.
    pub loose: Vec<String>,
    /// Columns that the shard has dropped but whose old values remain on the target, each with
    /// [`MergeTurn::latest`] at the time of the drop.
    pub left: BTreeMap<String, u64>,
    /// Columns that the shard's statements have created on the target, each with [`MergeTurn::latest`] at
    /// that time.
    pub made: BTreeMap<String, u64>,
    /// The target names of columns that another shard has already renamed, until this shard reaches the same
    /// statement.
    pub renamed: BTreeMap<String, String>,
}

/// A logical clock for DDL on the merged table. Each arrival of a source at a statement gets the next
/// sequence number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MergeTurn {
    /// The sequence number of this source's arrival.
    pub since: u64,
    /// The sequence number of the latest arrival of any source.
    pub seen: u64,
    /// The [`ShardMergeState::created_columns`] of all shards.
    pub made: BTreeMap<String, u64>,
}

impl MergeNotes {
    /// Records that a statement of the shard was skipped, which left the target table unchanged.
    pub fn skip(&mut self, sql: &str, turn: &MergeTurn) {
        let (mut added, mut dropped) = (Vec::new(), Vec::new());
        for change in changes(sql) {
            match change {
                Change::AddColumn(name) => added.push(name.to_lowercase()),
                Change::DropColumn(name) => dropped.push(name.to_lowercase()),
                Change::Column(from, to) => {
                    dropped.push(from.to_lowercase());
                    added.push(to.to_lowercase());
                }
                _ => {}
            }
        }
        self.left.retain(|name, _| !added.contains(name));
        self.left
            .extend(dropped.into_iter().filter(|name| !added.contains(name)).map(|name| (name, turn.seen)));
        self.loose.extend(added);
    }

    /// Returns the [`TableModel::shape`] that the shard reports while it waits at `sql`, given its definition
    /// `after` the statement. Recreated columns are omitted, so that other shards may drop the old ones.
    pub fn standing(&self, after: &TableModel, sql: &str) -> String {
        let changes = changes(sql);
        let drops = |name: &str| {
            let dropped = |change: &Change| matches!(change, Change::DropColumn(column) if column.eq_ignore_ascii_case(name));
            self.left.contains_key(&name.to_lowercase()) || changes.iter().any(dropped)
        };
        let recreated = changes.iter().filter_map(|change| match change {
            Change::AddColumn(name) if drops(name) => Some(name.as_str()),
            _ => None,
        });
        let mut next_state = self.clone();
        for change in &changes {
            if let Change::Column(from, to) = change {
                next_state.follow(from, to);
            }
        }
        after.without_columns(recreated).with_names(&next_state.renamed).shape()
    }
}

/// Returns the kind of each clause in a statement, or nothing if the statement cannot be split.
fn changes(sql: &str) -> Vec<Change> {
    Alter::parse(sql)
        .map(|alter| alter.parts)
        .unwrap_or_default()
        .into_iter()
        .map(|part| part.change)
        .collect()
}
