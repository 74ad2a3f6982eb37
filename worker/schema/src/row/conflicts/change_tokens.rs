//! The conflict tokens of a change.

use dm_binlog::{ColumnSet, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::tokens::TokenMode;
use crate::row::{
    change::{RowChange, RowImage},
    columns::omitted_value::OmittedValue,
    error::WriteError,
    writer::row_writer::RowWriter,
};

impl RowWriter {
    /// Returns whether images with these columns are sufficient to compute the tokens of every unique key. If
    /// not, the caller must switch to [`Self::use_table_token`].
    pub fn has_key_columns(&self, before: Option<&ColumnSet>, after: Option<&ColumnSet>) -> bool {
        // The extracted columns follow the logged ones, and always have a value.
        let logged = self.columns.len() - self.extracted_values.len();
        let has = |image: &ColumnSet, i: usize| i >= logged || image.contains(i);

        // The before image supplies the columns that the after image of an UPDATE omits, so only the before image is
        // tested. An INSERT may omit a key column that defaults to NULL.
        match (before, after) {
            (Some(before), _) => before.is_full() || self.tokens.all_key_columns(|i| has(before, i)),
            (None, Some(after)) if !after.is_full() => self
                .tokens
                .all_key_columns(|i| has(after, i) || self.columns[i].omitted_value == OmittedValue::Null),
            (None, _) => true,
        }
    }

    /// Appends the conflict tokens of a change: two changes that touch an equal unique key share at least one.
    pub fn conflict_tokens(&self, change: RowChange<'_, '_>, out: &mut Vec<u64>) -> Result<(), WriteError> {
        if let TokenMode::Table { token, .. } = self.tokens.mode() {
            push_unless_recent(out, *token, 1);
            return Ok(());
        }

        let start = out.len();
        let found = self.push_key_tokens(change, out);
        if found.is_err() {
            out.truncate(start);
        }
        found
    }

    /// Appends the tokens of each image of a change. On an error, `out` may contain some of them.
    pub(crate) fn push_key_tokens(
        &self,
        change: RowChange<'_, '_>,
        out: &mut Vec<u64>,
    ) -> Result<(), WriteError> {
        match change {
            RowChange::Insert { after } => {
                self.check_column_count(after)?;
                let defaults_to_null = |i: usize| self.columns[i].omitted_value == OmittedValue::Null;
                self.push_image_tokens(after, None, defaults_to_null, out)
            }
            RowChange::Delete { before } => {
                self.check_column_count(before)?;
                self.push_image_tokens(before, None, |_| false, out)
            }
            RowChange::Update { before, after } => {
                self.check_column_count(before)?;
                self.check_column_count(after)?;
                self.push_image_tokens(before, None, |_| false, out)?;
                // A column that the after image omits has not changed.
                self.push_image_tokens(after, Some(before), |_| false, out)
            }
        }
    }

    /// Appends the tokens of one image. An omitted column is taken from `fallback`, or counts as NULL if
    /// `is_null` returns true.
    fn push_image_tokens(
        &self,
        image: RowImage<'_, '_>,
        fallback: Option<RowImage<'_, '_>>,
        is_null: impl Fn(usize) -> bool,
        out: &mut Vec<u64>,
    ) -> Result<(), WriteError> {
        let mut bytes = Vec::with_capacity(64);
        for key in &self.tokens.keys {
            bytes.clear();
            let mut has_null = false;
            for column in &key.columns {
                let index = column.index;
                let value = image[index].as_ref().or_else(|| fallback.and_then(|f| f[index].as_ref()));
                match value {
                    None if is_null(index) => has_null = true,
                    None => return Err(self.missing_column_error(index)),
                    Some(Value::Null) => has_null = true,
                    Some(value) => {
                        if !column.push_normalised(&mut bytes, value)? {
                            return Err(self.invalid_text_error(index));
                        }
                    }
                }
            }

            // NULLs are never duplicates of one another, so a key value that contains NULL needs no token.
            if !has_null {
                push_unless_recent(out, xxh3_64_with_seed(&bytes, key.seed), 2 * self.tokens.keys.len());
            }
        }
        Ok(())
    }
}

/// Appends a token unless it is among the last `recent` ones. Duplicates are harmless, and searching all
/// tokens of a large transaction would be too slow.
fn push_unless_recent(out: &mut Vec<u64>, token: u64, recent: usize) {
    if !out[out.len().saturating_sub(recent)..].contains(&token) {
        out.push(token);
    }
}
