//! Merges the clauses that add, drop or redefine a column.

use super::{
    already_applied::same_initial_value,
    alter_statement::{
        AlterStatement, add_as_modify, as_nullable, with_charset, with_default, without_position,
    },
    compatibility::{can_be_omitted, fits, has_same_type},
    interim_type::keeps_identity,
    shard_merge::ShardMerge,
};
use crate::{
    model::{
        Column, Key, TypeKind,
        initial_value::{InitialValue, implicit_default, placeholder_default},
    },
    quote::quote_identifier,
    row::{ColumnFit, is_charset_subset},
    sql_mode::SqlMode,
};

impl ShardMerge {
    /// Returns the clause, without its position if AFTER names a column that the target lacks.
    pub(super) fn with_valid_position(&self, alter: &AlterStatement, text: &str) -> String {
        let bare = without_position(text);
        let lost = self.target_after(alter, text).is_err() && self.target_after(alter, &bare).is_ok();
        if lost { bare } else { text.to_owned() }
    }

    /// Returns the clause with the character set that the column has on the shard, because the target table may have
    /// the default of another shard. A wider character set that the user has chosen stays.
    pub(super) fn with_own_charset(&self, text: &str, from: &str, to: &str) -> String {
        let Some(own) = &self.own else { return text.to_owned() };
        let wanted = own.after.column(to).filter(|column| column.ty.kind.has_charset());
        let Some((charset, default)) =
            wanted.and_then(|c| c.charset.as_deref()).zip(self.target.charset.as_deref())
        else {
            return text.to_owned();
        };

        let existing = self.target.column(from).filter(|column| column.charset.is_some());
        let same = existing.filter(|column| column.charset.as_deref() == Some(charset));
        let follows_shard =
            existing.zip(own.before.column(from)).is_some_and(|(a, b)| a.charset == b.charset);
        if charset == default || (is_charset_subset(charset, default) && same.is_none() && !follows_shard) {
            return text.to_owned();
        }
        with_charset(text, charset, same.and_then(|column| column.collation.as_deref()))
    }

    /// Returns the clause to run now, if any, for a shard's ADD COLUMN. The error is the reason to wait.
    pub(super) fn add_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let text = self.with_own_charset(text, name, name);
        let mut bare = self.target.without_columns(std::iter::once(name));
        bare.apply_alter(&alter.sql_with(&[without_position(&text)]), SqlMode::default())
            .map_err(|e| e.to_string())?;
        let requested = bare.column(name).ok_or("cannot find the column that the clause defines")?;

        if requested.auto_increment && !self.others.is_empty() {
            return Err(format!(
                "each shard numbers its own rows in column {name}, which the target cannot repeat"
            ));
        }

        if let Some(existing) = self.target.column(name).cloned() {
            return self.share_column(alter, &text, requested, &existing);
        }

        let text = self.with_valid_position(alter, &text);
        if self.is_keyless() && !InitialValue::for_column(requested).is_constant() {
            // Rows that got a non-constant default could not be distinguished from rows with an explicit value, so a
            // table without a key gets the column only when all shards have it.
            self.require_column_in_all_shards(name)?;
        }

        let applied = self.try_apply(alter, text.clone()).or_else(|reason| {
            // The other shards omit the column, so make its implicit default explicit until they have it.
            match explicit_default(requested) {
                Some(value) if !can_be_omitted(requested) => {
                    self.try_apply(alter, with_default(&text, &value)).map_err(|_| reason)
                }
                _ => Err(reason),
            }
        })?;
        self.record_created_column(name);
        Ok(Some(applied))
    }

    /// Merges an ADD COLUMN for a column that the target has already. The shard's rows must have got the same values
    /// there, and the type is widened if necessary.
    fn share_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        requested: &Column,
        existing: &Column,
    ) -> Result<Option<String>, String> {
        let name = &requested.name;
        let lower = name.to_lowercase();
        if requested.is_generated() != existing.is_generated() || self.computes_differently(requested) {
            let describe = |column: &Column| {
                if column.is_generated() { column.expression.0.clone() } else { "(none)".to_owned() }
            };
            return Err(format!(
                "column {lower} has a different expression on this shard {} than on the target {}",
                describe(requested),
                describe(existing)
            ));
        }

        if !same_initial_value(requested, existing) {
            return Err(format!(
                "column {lower} has a different default on this shard ({}) than on the target ({})",
                requested.default.as_deref().unwrap_or("no default"),
                existing.default.as_deref().unwrap_or("no default"),
            ));
        }

        let values_equal = InitialValue::for_column(requested).is_constant() && !existing.on_update_now;
        if !requested.is_generated() {
            // Another statement may have changed the column in this shard's rows since it was added, so the column
            // is not used to match rows.
            self.mark_unreliable(name, values_equal)?;
        }
        if !values_equal {
            self.doubtful_columns.insert(name.clone());
        }

        let modify = add_as_modify(text);
        if let Err(reason) = ColumnFit::between(requested, existing) {
            let wider = modify.ok_or_else(|| format!("column {lower}: {reason}"))?;
            return self
                .widen_column(alter, &wider, requested, existing)
                .map(Some)
                .map_err(|e| format!("column {lower}: {reason}; {e}"));
        }

        // A column that another shard's statement has created gets this shard's type once all shards agree on that
        // type. A wider column that the user has prepared stays as it is.
        if self.turn.created_columns.contains_key(&lower)
            && !has_same_type(requested, existing)
            && self.others_agree_on(requested)
            && let Some(Ok(narrowed)) = modify.map(|modify| self.try_apply(alter, modify))
        {
            return Ok(Some(narrowed));
        }

        if !requested.nullable && requested.default.is_none() && existing.default.is_some() {
            // If this is the last shard, the temporary default can be removed.
            let bare = format!("ALTER COLUMN {} DROP DEFAULT", quote_identifier(name));
            return Ok(self.try_apply(alter, bare).ok());
        }
        Ok(None)
    }

    /// Returns the clauses to run now, if any, for a shard's DROP COLUMN. While other shards need the column, it is
    /// kept, with a default if necessary and without its unique keys. The error is the reason to wait.
    pub(super) fn drop_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let lower = name.to_lowercase();
        self.state.unreliable_columns.retain(|n| *n != lower);
        self.state.renamed.retain(|_, existing| !existing.eq_ignore_ascii_case(name));
        *self.state.drop_counts.entry(lower.clone()).or_default() += 1;

        if self.was_created_while_waiting(&lower) {
            // While this shard was waiting, another shard dropped and recreated the column for both.
            return Ok(None);
        }
        let Some(existing) = self.target.column(name).cloned() else {
            self.record_removed_column(lower);
            return Ok(None);
        };

        let reason = match self.try_apply(alter, text.to_owned()) {
            Ok(text) => {
                self.record_removed_column(lower);
                let mut clauses = vec![text];
                clauses.extend(self.restore_shortened_keys(alter, name));
                return Ok(Some(clauses.join(", ")));
            }
            Err(reason) => reason,
        };

        // The column stays for the other shards. The rows that this shard inserts from here on all get the same value
        // in it, so its unique keys must be dropped.
        let unique: Vec<Key> =
            self.target.unique_keys().filter(|key| key.has_column(name)).cloned().collect();
        let mut clauses = Vec::new();
        for key in unique {
            if key.primary || existing.auto_increment || self.has_operator_defined_keys() {
                return Err(format!(
                    "{reason}; the drop cannot be deferred, because key {} needs the column",
                    key.name
                ));
            }
            clauses.push(self.try_apply(alter, format!("DROP INDEX {}", quote_identifier(&key.name)))?);
        }

        if self.is_keyless() {
            return Err(format!(
                "{reason}; the drop cannot be deferred, because rows without a key are matched by all columns"
            ));
        }

        if !can_be_omitted(&existing) {
            let text = self.omittable_clause(&existing)?;
            clauses.push(self.try_apply(alter, text).map_err(|_| reason)?);
        }

        clauses.extend(self.shorten_unused_indexes(alter, name));
        clauses.extend(self.restore_shortened_keys(alter, name));
        self.state.dropped_columns.insert(lower, self.turn.latest);
        Ok((!clauses.is_empty()).then(|| clauses.join(", ")))
    }

    /// Returns the clause after which an INSERT may omit a column of the target.
    pub(super) fn omittable_clause(&self, existing: &Column) -> Result<String, String> {
        let name = quote_identifier(&existing.name);
        // Not every server accepts a default for TEXT, BLOB, JSON or spatial columns, so those become nullable instead.
        if !existing.ty.kind.is_text_or_blob()
            && let Some(value) = placeholder_default(existing)
        {
            return Ok(format!("ALTER COLUMN {name} SET DEFAULT {value}"));
        }
        Ok(format!("MODIFY COLUMN {name} {}", as_nullable(&self.printed_definition(&existing.name)?)))
    }

    /// Returns the clause to run now, if any, for a shard's MODIFY COLUMN. A narrower type is deferred while
    /// other shards need the wider one. The error is the reason to wait.
    pub(super) fn change_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        name: &str,
    ) -> Result<Option<String>, String> {
        let existing = self.target_column(name)?;
        let text = self.with_valid_position(alter, &self.with_own_charset(text, name, name));
        let next = self.target_after(alter, &text)?;
        let requested = next.column(name).ok_or("cannot find the column that the clause defines")?;

        if existing.ty.kind.is_integer()
            && requested.ty.kind.is_text()
            && self.printed_definition(&existing.name).is_ok_and(|printed| printed.contains(" zerofill"))
            && !self.others_agree_on(requested)
        {
            return Err(format!(
                "column {} is ZEROFILL, so converting it to a string type adds leading zeros",
                name.to_lowercase()
            ));
        }

        if !fits(requested, &existing) {
            let widened = self.widen_column(alter, &text, requested, &existing);
            return widened
                .or_else(|reason| self.use_interim_type(alter, requested, &existing).ok_or(reason))
                .map(Some);
        }

        // The MODIFY runs even if it seems redundant: it is cheap, and applies attributes that the model does not
        // track, such as a comment.
        if let Ok(text) = self.try_apply(alter, text) {
            return Ok(Some(text));
        }

        // The target column stays wider, so it does not reflect how the narrower type has changed existing values.
        // The column is therefore not used to match this shard's rows.
        let previous = self.own.as_ref().and_then(|own| own.before.column(name)).unwrap_or(&existing);
        self.mark_unreliable(name, keeps_identity(previous, requested))?;
        Ok(None)
    }

    /// Returns a clause after which the target column holds the values of `requested` and of the other shards. That
    /// is `text` itself if possible.
    fn widen_column(
        &mut self,
        alter: &AlterStatement,
        text: &str,
        requested: &Column,
        existing: &Column,
    ) -> Result<String, String> {
        let nullable = |column: &Column| Column { nullable: true, ..column.clone() };
        let is_wider = fits(existing, &nullable(requested));
        if !is_wider {
            self.require_column_in_all_shards(&existing.name)?;
        }

        let Err(reason) = self.try_apply(alter, text.to_owned()) else { return Ok(text.to_owned()) };
        if !is_wider {
            return Err(reason);
        }

        let text = if existing.nullable { as_nullable(text) } else { text.to_owned() };
        // Shards that lack the column rely on its default, so the second candidate keeps that default. The default is
        // certain to be valid only in a wider type, which was checked above.
        let implicit = if existing.nullable { Some("NULL".to_owned()) } else { explicit_default(existing) };
        let same_default = existing.default.clone().or(implicit).map(|value| with_default(&text, &value));

        let candidates = [Some(text), same_default];
        candidates.into_iter().flatten().find_map(|text| self.try_apply(alter, text).ok()).ok_or(reason)
    }
}

/// Returns the implicit default of a NOT NULL column as a literal. The task's sessions accept zero dates.
fn explicit_default(column: &Column) -> Option<String> {
    match column.ty.kind {
        TypeKind::Date | TypeKind::DateTime | TypeKind::Timestamp => Some("'0000-00-00'".to_owned()),
        _ => implicit_default(column),
    }
}
