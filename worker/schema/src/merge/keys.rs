//! Merges index and constraint changes. No shard's rows require an index, but a unique key may reject the
//! rows of shards that lack it.

use super::{
    alter_statement::{AlterStatement, Clause, ClauseKind},
    compatibility::{equivalent_keys, same_key_part},
    shard_merge::ShardMerge,
};
use crate::{
    lex::tokenize_or_empty,
    model::{Key, TableModel, format_key, same_name},
    quote::quote_identifier,
    sql_mode::SqlMode,
};

impl ShardMerge {
    /// Returns the ADD INDEX clause if it should run now, and applies it to the model of the target. A
    /// non-unique index is added with the first shard. A unique key is added with the last shard, because the
    /// others may have duplicates until then, and never if the operator has defined the target's keys.
    pub(super) fn add_key(&mut self, alter: &AlterStatement, text: &str) -> Result<Option<String>, String> {
        let Some(new) = self.added_key(alter, text)? else { return Ok(None) };
        let keeps_target_keys = new.unique
            && (self.has_operator_defined_keys() || (new.primary && self.target.primary_key().is_some()));
        if keeps_target_keys || self.target.keys.iter().any(|key| same_key(key, &new)) {
            return Ok(None);
        }
        Ok(self.try_apply(alter, text.to_owned()).ok())
    }

    /// Returns whether the target has an index like the one that the clause `text` adds.
    pub(super) fn has_equivalent_key(&self, alter: &AlterStatement, text: &str) -> bool {
        let Ok(Some(new)) = self.added_key(alter, text) else { return false };
        self.target.keys.iter().any(|key| same_key(key, &new))
    }

    /// Returns the index that the clause `text` defines.
    fn added_key(&self, alter: &AlterStatement, text: &str) -> Result<Option<Key>, String> {
        let mut bare = self.target.clone();
        bare.keys.clear();
        bare.foreign_keys.clear();
        bare.apply_alter(&alter.sql_with(&[text.to_owned()]), SqlMode::default())
            .map_err(|e| e.to_string())?;
        Ok(bare.keys.pop())
    }

    /// Returns the DROP INDEX clause if it should run now, and applies it to the model of the target. A
    /// non-unique index is kept while another shard has it. A unique key is dropped with the first shard,
    /// whose rows it could otherwise reject, unless the operator has defined the target's keys. The error is
    /// the reason to wait.
    pub(super) fn drop_key(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let Some(key) = self.key_to_drop(name).cloned() else { return Ok(None) };
        let text = &with_index_name(text, name, &key.name);

        // If the statement recreates the index and the target's index has the new definition, another shard has
        // already applied that change, so the index stays.
        let is_new = |part: &Clause| {
            part.kind == ClauseKind::AddKey
                && matches!(self.added_key(alter, &part.text), Ok(Some(new)) if same_key(&new, &key))
        };
        if alter.clauses.iter().any(is_new) {
            return Ok(None);
        }

        if key.unique {
            return if self.has_operator_defined_keys() {
                Ok(None)
            } else {
                self.try_apply(alter, text.to_owned()).map(Some)
            };
        }

        let has = |keys: &[Key]| keys.iter().any(|k| equivalent_keys(k, &key));
        let needed =
            self.others().iter().any(|other| other.shape.as_ref().is_none_or(|shape| has(&shape.keys)));
        Ok(if needed { None } else { self.try_apply(alter, text.to_owned()).ok() })
    }

    /// Returns the target's index for the one that the shard drops. Servers number unnamed indexes, so the names may
    /// differ. Returns `None` if the target lacks the index, or if the shard still has a duplicate that needs it.
    fn key_to_drop(&self, name: &str) -> Option<&Key> {
        let is_named = |key: &&Key| same_name(&key.name, name);
        let named = self.target.keys.iter().find(is_named);
        let Some(own) = &self.own else { return named };
        let Some(dropped) = own.before.keys.iter().find(is_named) else { return named };

        let same = Vec::from_iter(self.target.keys.iter().filter(|key| same_key(key, dropped)));
        if same.is_empty() {
            // The user may have extended a unique key, which could still reject the shard's rows, so a unique key of
            // the same name is dropped although its columns differ.
            return named.filter(|key| key.unique && dropped.unique);
        }

        // The target has only one of the shard's duplicate indexes, unless the load has copied them. That single
        // index stays while the shard keeps a duplicate.
        let is_still_needed = same.len() == 1 && own.after.keys.iter().any(|key| same_key(key, dropped));
        if is_still_needed { None } else { same.into_iter().max_by_key(is_named) }
    }

    /// Returns the clauses that add what remains of the shard's unique keys on a dropped column. The first shard that
    /// dropped the column has removed these keys from the target.
    pub(super) fn restore_shortened_keys(&mut self, alter: &AlterStatement, column: &str) -> Vec<String> {
        let Some(own) = self.own.clone() else { return Vec::new() };
        let mut clauses = Vec::new();
        for old in own.before.unique_keys().filter(|key| key.has_column(column)) {
            if let Some(rest) = own.after.unique_keys().find(|key| key.name == old.name)
                && let Ok(Some(added)) = self.add_key(alter, &format!("ADD {}", format_key(rest)))
            {
                clauses.push(added);
            }
        }
        clauses
    }

    /// Returns the clauses that remove a dropped column from the shard's non-unique indexes. They apply if the column
    /// stays only for shards that have added it again without those indexes.
    pub(super) fn shorten_unused_indexes(&mut self, alter: &AlterStatement, column: &str) -> Vec<String> {
        let Some(own) = self.own.clone() else { return Vec::new() };
        let mut clauses = Vec::new();
        for old in own.before.keys.iter().filter(|key| !key.unique && key.has_column(column)) {
            let text = format!("DROP INDEX {}", quote_identifier(&old.name));
            let Ok(Some(dropped)) = self.drop_key(alter, &text, &old.name) else { continue };
            clauses.push(dropped);

            if let Some(rest) = own.after.keys.iter().find(|key| key.name == old.name)
                && let Ok(Some(added)) = self.add_key(alter, &format!("ADD {}", format_key(rest)))
            {
                clauses.push(added);
            }
        }
        clauses
    }

    /// Returns the ADD FOREIGN KEY clause if the key is new and no shard conflicts with it. Skipping it is
    /// safe, because the sources enforce the constraint.
    pub(super) fn add_foreign_key(
        &mut self,
        alter: &AlterStatement,
        text: &str,
    ) -> Result<Option<String>, String> {
        let next = self.target_after(alter, text)?;
        let Some(new) = next.foreign_keys.last() else { return Ok(None) };
        let exists =
            self.target.foreign_keys.iter().any(|key| key.columns == new.columns || key.name == new.name);
        Ok(if exists { None } else { self.try_apply(alter, text.to_owned()).ok() })
    }

    /// Returns the clause that drops a constraint if the target has the constraint. Fails if the clause must
    /// wait for another shard.
    pub(super) fn drop_constraint(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let has_key = |table: &TableModel| table.unique_keys().any(|key| same_name(&key.name, name));
        if self.own.as_ref().is_some_and(|own| has_key(&own.before) && !has_key(&own.after)) {
            return self.drop_key(alter, &format!("DROP INDEX {}", quote_identifier(name)), name);
        }

        match self.target_after(alter, text) {
            Ok(next) if next != self.target => self.try_apply(alter, text.to_owned()).map(Some),
            Ok(_) => Ok(self.has_check_constraint(name).then(|| text.to_owned())),
            Err(_) => Ok(None),
        }
    }
}

fn same_key(a: &Key, b: &Key) -> bool {
    a.primary == b.primary && equivalent_keys(a, b)
}

/// Returns a DROP INDEX clause or statement with `to` in place of the index name `from`.
fn with_index_name(text: &str, from: &str, to: &str) -> String {
    let tokens = tokenize_or_empty(text, SqlMode::default());
    let name = tokens.iter().skip(2).find(|token| token.identifier().is_some_and(|name| name == from));
    let mut text = text.to_owned();
    if let Some(name) = name
        && !same_name(from, to)
    {
        text.replace_range(name.start..name.end, &quote_identifier(to));
    }
    text
}

impl TableModel {
    /// Returns a copy of this target table with the unique keys of `shard` added, because they may be created
    /// on the target at any time.
    pub(crate) fn with_unique_keys_of(&self, shard: &Self) -> Self {
        let mut expecting = self.clone();
        for key in shard.unique_keys() {
            let known = key.parts.iter().all(|p| p.column.as_ref().is_some_and(|c| self.column(c).is_some()));
            let same = |own: &Key| {
                own.parts.len() == key.parts.len()
                    && own.parts.iter().zip(&key.parts).all(|(a, b)| same_key_part(a, b))
            };
            if known && !self.unique_keys().any(same) {
                expecting.keys.push(Key { primary: false, ..key.clone() });
            }
        }
        expecting
    }
}
