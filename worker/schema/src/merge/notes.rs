//! What is remembered of a shard between its statements.

use std::collections::BTreeMap;

use super::parts::{Alter, Change};
use crate::model::TableModel;

/// What has to be remembered of a shard; names in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MergeNotes {
    /// Columns whose values at the target may differ from the source's in rows that have not changed since.
    pub loose: Vec<String>,
    /// Columns that the shard has dropped and the target still has, with its former values; with [`MergeTurn::seen`] of then.
    pub left: BTreeMap<String, u64>,
    /// Columns that its statements have brought to the target; the same.
    pub made: BTreeMap<String, u64>,
    /// Columns that have another name at the target, which another shard has brought, until its own statement comes.
    pub renamed: BTreeMap<String, String>,
}

/// What happens at the target is counted by the sources that have come to a statement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MergeTurn {
    /// The number of this one.
    pub since: u64,
    /// The last one that has come.
    pub seen: u64,
    /// [`MergeNotes::made`] of all shards.
    pub made: BTreeMap<String, u64>,
}

impl MergeNotes {
    /// A statement of the shard is not executed at the target, which is as it was.
    pub fn skip(&mut self, sql: &str, turn: &MergeTurn) {
        let (mut made, mut gone) = (Vec::new(), Vec::new());
        for change in changes(sql) {
            match change {
                Change::AddColumn(name) => made.push(name.to_lowercase()),
                Change::DropColumn(name) => gone.push(name.to_lowercase()),
                Change::Column(from, to) => {
                    gone.push(from.to_lowercase());
                    made.push(to.to_lowercase());
                }
                _ => {}
            }
        }
        self.left.retain(|name, _| !made.contains(name));
        self.left.extend(gone.into_iter().filter(|name| !made.contains(name)).map(|name| (name, turn.seen)));
        self.loose.extend(made);
    }

    /// The shard's definition after a statement at which it stands, as text. Columns that it makes anew are not there: others may drop the
    /// former ones.
    pub fn standing(&self, after: &TableModel, sql: &str) -> String {
        let changes = changes(sql);
        let drops = |name: &str| {
            let dropped = |change: &Change| matches!(change, Change::DropColumn(gone) if gone.eq_ignore_ascii_case(name));
            self.left.contains_key(&name.to_lowercase()) || changes.iter().any(dropped)
        };
        let anew = changes.iter().filter_map(|change| match change {
            Change::AddColumn(name) if drops(name) => Some(name.as_str()),
            _ => None,
        });
        let mut then = self.clone();
        for change in &changes {
            if let Change::Column(from, to) = change {
                then.follow(from, to);
            }
        }
        after.without_columns(anew).with_names(&then.renamed).shape()
    }
}

fn changes(sql: &str) -> Vec<Change> {
    Alter::parse(sql)
        .map(|alter| alter.parts)
        .unwrap_or_default()
        .into_iter()
        .map(|part| part.change)
        .collect()
}
