//! Recognises *lookalikes*: ordinary tables that are named like the tables of gh-ost or pt-online-schema-change.
//!
//! A table such as `_cache_new` is a lookalike if there is no table `cache` when the task first meets it. It remains
//! one until it is dropped or renamed, so the checkpoint stores the decision.
use std::collections::{BTreeSet, HashSet};

use dm_schema::{OnlineRole, TableName};
use dm_worker_db::failure::Failure;

use super::{OnlineDdlRole, Rules};
use crate::{context::SubtaskContext, status::Lookalikes};

/// The length of the time that gh-ost's `--timestamp-old-table` adds to a name.
const TIMESTAMP_DIGITS: usize = 14;

/// Returns `name`, and what remains without each leading underscore. pt-online-schema-change prepends underscores to its
/// tables' names until they are free.
fn without_underscores(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |name| name.strip_prefix('_'))
}

impl Rules {
    /// Compiles the rules of a running subtask, which follow its lookalikes.
    pub fn for_attempt(context: &SubtaskContext) -> Result<Self, Failure> {
        Ok(Self::new(&context.subtask)?.with_lookalikes(&context.status.lookalikes))
    }

    pub fn with_lookalikes(self, lookalikes: &Lookalikes) -> Self {
        Self { lookalikes: lookalikes.clone(), ..self }
    }

    /// Returns whether the block-allow list selects a table whose name suggests an online schema change. Such a table
    /// is migrated if, and only if, it is a lookalike.
    pub fn may_be_lookalike(&self, name: &TableName) -> bool {
        self.role_by_name(name) != OnlineDdlRole::Ordinary
            && self.allow.allows_table(&name.schema, &name.table)
    }

    /// Returns the tables for whose change a tool would create a table of this name.
    pub fn possible_originals(&self, name: &TableName) -> Vec<TableName> {
        let is_time = |text: &str| text.len() == TIMESTAMP_DIGITS && text.bytes().all(|b| b.is_ascii_digit());
        let tables: Vec<&str> = match self.online.role(&name.table) {
            OnlineRole::Real => Vec::new(),
            OnlineRole::Shadow(real) if name.table.ends_with("_new") => without_underscores(real).collect(),
            OnlineRole::Shadow(real) => vec![real],
            OnlineRole::Trash(real) => {
                let untimed = real.rsplit_once('_').filter(|(_, time)| is_time(time)).map(|(table, _)| table);
                without_underscores(real).chain(untimed).collect()
            }
        };

        tables
            .into_iter()
            .filter(|table| !table.is_empty())
            .map(|table| TableName::new(&name.schema, table))
            .collect()
    }

    /// Returns the lookalikes among all `tables` of a server.
    pub fn find_lookalikes<'n>(
        &self,
        tables: impl IntoIterator<Item = &'n TableName>,
    ) -> BTreeSet<TableName> {
        let tables: HashSet<_> = tables.into_iter().collect();
        let has_original = |name| self.possible_originals(name).iter().any(|real| tables.contains(real));
        tables
            .iter()
            .copied()
            .filter(|&name| self.may_be_lookalike(name) && !has_original(name))
            .cloned()
            .collect()
    }

    /// Returns whether the load decides if this table is a lookalike. A load of added tables keeps the decision for the
    /// tables that the previous rules selected.
    pub fn is_new_to_task(&self, name: &TableName) -> bool {
        self.previous_rules
            .as_ref()
            .is_none_or(|previous| !previous.allow.allows_table(&name.schema, &name.table))
    }

    /// Replaces the lookalikes among the tables of a load by those in `found`. Returns a table whose role has changed.
    pub fn set_loaded_lookalikes(&self, found: BTreeSet<TableName>) -> Option<TableName> {
        let before = self.lookalikes.names();
        let kept = before.iter().filter(|name| !self.is_new_to_task(name)).cloned();
        let loaded = found.into_iter().filter(|name| self.is_new_to_task(name));
        let after: BTreeSet<_> = kept.chain(loaded).collect();

        let changed = before.symmetric_difference(&after).next().cloned();
        self.lookalikes.set(after);
        changed
    }

    /// Works like [`Self::target_of`], but also for the lookalikes of another source, which are unknown.
    pub fn possible_target_of(&self, source: &TableName) -> Result<Option<TableName>, Failure> {
        match self.target_of(source)? {
            None if self.may_be_lookalike(source) => {
                Ok(self.route(source)?.filter(|to| to.table == source.table))
            }
            target => Ok(target),
        }
    }
}
