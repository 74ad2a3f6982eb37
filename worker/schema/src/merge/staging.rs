//! Merges a column that the shards drop and add again, one shard after the other.
//!
//! The shards of one source share a binlog, so the first shard cannot wait for the others to drop the old column. Its
//! new values go to a *staging column* instead. The last shard *promotes* the staging column: it gives it the real name.
//! The name of a staging column counts how often a shard has added the column again, which is its *generation*.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use super::{
    alter_statement::{AlterStatement, ClauseKind, added_definition, without_position},
    shard_merge::{OtherShard, ShardMerge, ShardSourceState},
    shard_state::{MergeTurn, ShardMergeState, added_columns},
};
use crate::{model::TableModel, quote::quote_identifier};

const PREFIX: &str = "_dm_new";
const MAX_NAME_CHARS: usize = 64;
const HASH_CHARS: usize = 16;

fn staging_name(column: &str, generation: u32) -> String {
    let name = format!("{PREFIX}{generation}_{}", column.to_lowercase());
    if name.chars().count() <= MAX_NAME_CHARS {
        return name;
    }
    let start: String = name.chars().take(MAX_NAME_CHARS - HASH_CHARS).collect();
    format!("{start}{:016x}", xxh3_64(name.as_bytes()))
}

fn parse_generation(name: &str) -> Option<u32> {
    name.strip_prefix(PREFIX)?.split_once('_')?.0.parse().ok()
}

/// Returns the generation of `name` if it is a staging column for `column`.
pub(super) fn generation_of(name: &str, column: &str) -> Option<u32> {
    parse_generation(name).filter(|generation| staging_name(column, *generation) == name)
}

/// Returns whether a target column holds the new values of a column that some shards have dropped and added again.
pub fn is_staging_column(name: &str) -> bool {
    parse_generation(name).is_some()
}

/// Returns a column that a waiting shard has dropped and that its statement `sql` adds again. `shape` is the result of
/// [`ShardMergeState::shape_while_waiting`].
pub fn recreated_column(shape: &str, sql: &str) -> Option<String> {
    let generations = || shape.match_indices(PREFIX).filter_map(|(at, _)| parse_generation(shape.get(at..)?));
    added_columns(sql)
        .into_iter()
        .find(|column| generations().any(|n| shape.contains(&quote_identifier(&staging_name(column, n)))))
}

impl TableModel {
    /// Returns the column that has replaced the staging column `staging` in this target table, or `None` while the
    /// staging column exists.
    pub fn successor_of_staging_column(&self, staging: &str) -> Option<&str> {
        if !is_staging_column(staging) || self.column(staging).is_some() {
            return None;
        }
        self.columns.iter().map(|c| c.name.as_str()).find(|name| generation_of(staging, name).is_some())
    }
}

impl ShardMergeState {
    /// Returns the staging column that the shard would use if it added `column` again.
    pub(super) fn next_staging_name(&self, column: &str) -> String {
        let used = self.dropped_columns.keys().chain(self.renamed.values());
        let latest = used.filter_map(|name| generation_of(name, column)).max().unwrap_or(0);
        staging_name(column, latest.saturating_add(1))
    }

    /// Forgets that the shard has dropped `column` or any of its staging columns.
    pub(super) fn forget_dropped(&mut self, column: &str) {
        let lower = column.to_lowercase();
        self.dropped_columns.retain(|name, _| *name != lower && generation_of(name, column).is_none());
    }

    /// Makes a shard that writes to the staging column `staging` write to `column`. If `table` has a key, the column is
    /// not used to match rows, because the operator may have dropped the staging column with its values.
    pub fn end_staging(&mut self, staging: &str, column: &str, table: &TableModel) {
        let Some(target_name) = self.renamed.values_mut().find(|name| *name == staging) else { return };
        column.clone_into(target_name);
        self.renamed.retain(|own, target_name| *own != target_name.to_lowercase());

        self.forget_dropped(column);
        let lower = column.to_lowercase();
        self.unreliable_columns.retain(|name| name != staging && *name != lower);
        if table.identity_key().is_some() {
            self.unreliable_columns.push(lower);
        }
    }
}

impl OtherShard {
    fn has_column(&self, name: &str) -> bool {
        self.column(name).is_some()
    }

    fn is_of_same_source(&self) -> bool {
        self.source == ShardSourceState::Same
    }
}

impl ShardMerge {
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

    /// Returns the highest generation among the target's staging columns for `column`.
    fn latest_generation(&self, column: &str) -> Option<u32> {
        self.target.columns.iter().filter_map(|c| generation_of(&c.name, column)).max()
    }

    /// Records that a column that this shard drops is gone from the target.
    pub(super) fn record_removed_column(&mut self, lower: String) {
        let is_staged = self.latest_generation(&lower).is_some()
            || self.state.dropped_columns.keys().any(|column| generation_of(&lower, column).is_some());
        if is_staged {
            // The drop determines the generation of the shard's next staging column, so it stays on record.
            self.state.dropped_columns.insert(lower, self.turn.latest);
        } else if !is_staging_column(&lower) {
            // The removal is recorded like a creation, because any later column of this name is new, even if a crash
            // loses the record of its creation.
            self.record_created_column(&lower);
        }
    }

    /// Returns the clauses to run now, if any, for a shard's ADD COLUMN, which may add a dropped column again. The error
    /// is the reason to wait.
    pub(super) fn add_or_recreate_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let was_dropped = self.state.dropped_columns.contains_key(&name.to_lowercase());
        let exists = self.target.column(name).is_some();

        if self.latest_generation(name).is_some() && (was_dropped || !exists) {
            return self.stage_column(alter, text, name);
        }
        if !was_dropped || !exists {
            return self.add_column(alter, text, name);
        }

        if let Some(shared) = self.try_reset(alter, text, name) {
            return shared;
        }

        let is_behind = |other: &OtherShard| other.shape.is_none() || other.has_column(name);
        if self.allows_staging
            && self.others.iter().any(|other| other.is_of_same_source() && is_behind(other))
        {
            return self.stage_column(alter, text, name);
        }

        // The old column is left over if the last shard that had it was dropped, so it is dropped and added again. If
        // a shard still needs it, the drop fails and this shard waits.
        let dropped = self.try_apply(alter, format!("DROP COLUMN {}", quote_identifier(name))).map_err(|_| {
            format!(
                "column {} was dropped from this shard, but the target keeps it for other shards, so adding it \
                 again would restore its old values",
                name.to_lowercase()
            )
        })?;
        Ok(self.add_column(alter, text, name)?.map(|added| format!("{dropped}, {added}")))
    }

    /// Adds the shard to the users of its next staging column for `name`, or promotes that column if it is the last.
    fn stage_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let staging = self.state.next_staging_name(name);
        let is_latest = parse_generation(&staging) >= self.latest_generation(name);
        let completes_source = is_latest
            && self.others.iter().all(|other| !other.is_of_same_source() || other.has_column(&staging));
        if !completes_source {
            return self.join_staging_column(alter, text, name);
        }

        let definition = added_definition(text).ok_or("cannot find the column that the clause defines")?;
        self.add_staging_column(alter, definition, &staging, name)?;

        // Each source waits here, because a running source would not learn of the promotion. A paused source learns of it
        // only by finding its staging column gone, which makes the table outdated.
        let will_follow = |other: &OtherShard| {
            other.writer_is_informed && (self.is_forced || other.source != ShardSourceState::Paused)
        };
        if let Some(other) =
            self.others.iter().find(|other| !other.has_column(&staging) || !will_follow(other))
        {
            return Err(format!("{} has not dropped column {name} and added it again yet", other.name));
        }
        self.promote(alter, &staging, name, &without_position(definition)).map(Some)
    }

    /// Makes the shard write to its next staging column for `name`, and returns the clause that creates it, if any.
    pub(super) fn join_staging_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let staging = self.state.next_staging_name(name);
        let definition = added_definition(text).ok_or("cannot find the column that the clause defines")?;
        let added = self.add_staging_column(alter, definition, &staging, name)?;

        self.state.created_columns.remove(&staging);
        self.state.renamed.insert(name.to_lowercase(), staging);
        Ok(added)
    }

    fn add_staging_column(
        &mut self,
        alter: &AlterStatement,
        definition: &str,
        staging: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let text = format!("ADD COLUMN {} {definition}", quote_identifier(staging));
        let added = self.add_column(alter, &text, staging)?;
        if self.doubtful_columns.remove(staging) {
            self.doubtful_columns.insert(name.to_owned());
        }
        Ok(added)
    }

    /// Returns the clauses that replace the column `name` by its staging column. The column gets the shard's
    /// `definition`, unless other shards need the present one.
    fn promote(
        &mut self,
        alter: &AlterStatement,
        staging: &str,
        name: &str,
        definition: &str,
    ) -> Result<String, String> {
        let from = quote_identifier(staging);
        let to = quote_identifier(name);
        let definition = match self.try_apply(alter, format!("MODIFY COLUMN {from} {definition}")) {
            Ok(_) => definition.to_owned(),
            // MariaDB prints the CHECK of a JSON column as part of its definition, so the name is replaced there too.
            Err(_) => self.printed_definition(staging)?.replace(&from, &to),
        };

        let mut clauses = Vec::new();
        if self.target.column(name).is_some() {
            clauses.push(self.try_apply(alter, format!("DROP COLUMN {to}"))?);
        }
        let change = format!("CHANGE COLUMN {from} {to} {definition}");
        self.target = self.target_after(alter, &change)?;
        clauses.push(change);

        self.state.renamed.insert(name.to_lowercase(), staging.to_owned());
        self.follow_promotion(staging, name);
        self.record_created_column(name);
        Ok(clauses.join(", "))
    }

    /// Makes the shards write to `column` instead of its former staging column.
    fn follow_promotion(&mut self, staging: &str, column: &str) {
        self.state.end_staging(staging, column, &self.target);
        let renamed = BTreeMap::from([(staging.to_owned(), column.to_owned())]);
        for shape in self.others.iter_mut().filter_map(|other| other.shape.as_mut()) {
            *shape = shape.with_renamed_columns(&renamed);
        }
        self.renames.push((staging.to_owned(), column.to_owned()));
    }

    /// Follows the promotions that this source has not recorded: those of another source, and its own before a crash.
    pub(super) fn follow_missed_promotions(&mut self, clauses: &[ClauseKind]) {
        // A staging column that this statement drops may be missing because another shard has dropped it, so its
        // absence does not count as a promotion.
        let drops = |own: &str| {
            clauses
                .iter()
                .any(|kind| matches!(kind, ClauseKind::DropColumn(name) if name.to_lowercase() == own))
        };
        let kept = self.state.renamed.iter().filter(|(own, _)| !drops(own)).map(|(_, name)| name);
        let shapes =
            self.others.iter().filter(|other| other.is_of_same_source()).flat_map(|other| &other.shape);
        let names = shapes.flat_map(|shape| &shape.columns).map(|c| &c.name).chain(kept);
        let promoted: BTreeSet<(String, String)> = names
            .filter_map(|name| {
                Some((name.clone(), self.target.successor_of_staging_column(name)?.to_owned()))
            })
            .collect();

        for (staging, column) in promoted {
            let lower = column.to_lowercase();
            let adds = |kind: &ClauseKind| matches!(kind, ClauseKind::AddColumn(name) if name.to_lowercase() == lower);
            let is_last_shard = clauses.iter().any(adds) && self.state.renamed.get(&lower) != Some(&staging);
            // The creation is recorded only once, because a second record would make the next DROP COLUMN of another
            // source look as if it were applied.
            if is_last_shard && !self.was_created_while_waiting(&lower) {
                self.record_created_column(&column);
                self.turn.created_columns.insert(lower, self.turn.latest);
            }
            self.follow_promotion(&staging, &column);
        }
    }

    /// Fails while another source has not followed a promotion, because its reported definitions are outdated.
    pub(super) fn require_promotions_followed(&self) -> Result<(), String> {
        for other in self.others.iter().filter(|other| !other.is_waiting) {
            let mut columns = other.shape.iter().flat_map(|shape| &shape.columns);
            if let Some(column) = columns.find_map(|c| self.target.successor_of_staging_column(&c.name)) {
                return Err(format!("{} has not switched to the new column {column} yet", other.name));
            }
        }
        Ok(())
    }
}
