//! Finds the target rows that have the same value in a unique index as a new or updated row.

use dm_binlog::Value;

use super::unique_keys::{UniqueKey, UniquePart};
use crate::row::{
    change::{RowChange, RowImage},
    columns::{omitted_value::OmittedValue, plan::StringEncoding},
    error::WriteError,
    values::{
        byte_literal::introducer,
        literal::{member_label, push_member_number, push_value},
    },
    writer::{
        fragments::{EncodedChange, FragmentRange, SqlFragments, is_unchanged},
        row_writer::RowWriter,
    },
};

/// The SQL conditions for the target row that would make a change fail with a duplicate key error.
#[derive(Debug, Clone)]
pub struct KeyConflict {
    /// The name of the unique index.
    pub index: String,
    /// Matches the row that has the new value of the index.
    pub key_condition: Vec<u8>,
    /// Holds if the source could not have that row in addition to the new row.
    removable: Vec<u8>,
    /// Is false if the updated row itself has the value, and NULL if the target lacks the updated row.
    is_other_row: Vec<u8>,
    changes_key: bool,
}

impl RowWriter {
    /// Returns the possible conflicts of an INSERT or UPDATE. With `resets_omitted`, an UPDATE sets the columns
    /// that its after image omits to their defaults.
    pub fn key_conflicts(
        &self,
        change: RowChange<'_, '_>,
        resets_omitted: bool,
    ) -> Result<Vec<KeyConflict>, WriteError> {
        let (before, after) = match change {
            RowChange::Insert { after } => (None, after),
            RowChange::Update { before, after } => (Some(before), after),
            RowChange::Delete { .. } => return Ok(Vec::new()),
        };
        if let Some(before) = before {
            self.check_column_count(before)?;
        }
        self.check_column_count(after)?;

        let uses_defaults = before.is_none() || resets_omitted;
        let conflicts =
            self.unique_keys.iter().map(|key| self.key_conflict(key, before, after, uses_defaults));
        conflicts.filter_map(Result::transpose).collect()
    }

    /// Returns whether a row has no NULL in some index that is unique on both servers.
    pub(crate) fn has_unique_value(&self, image: RowImage<'_, '_>) -> bool {
        let has_value =
            |part: &UniquePart| !matches!(image.get(part.column), None | Some(None | Some(Value::Null)));
        self.unique_keys.iter().any(|key| key.is_unique_on_source && key.parts.iter().all(has_value))
    }

    /// Returns the [`KeyConflict::key_condition`] of each unique index whose columns are all in `image`.
    pub fn key_conditions(&self, image: RowImage<'_, '_>) -> Result<Vec<Vec<u8>>, WriteError> {
        self.check_column_count(image)?;
        let conflicts = self.unique_keys.iter().map(|key| self.key_conflict(key, None, image, false));
        conflicts.filter_map(Result::transpose).map(|conflict| Ok(conflict?.key_condition)).collect()
    }

    /// Makes an encoded change delete the rows of its `conflicts` first. See [`Self::preparations`].
    ///
    /// A row that the source may have too is kept, so that the change still fails. An UPDATE that finds no row
    /// deletes nothing, because nothing would take the place of the deleted row.
    pub fn overwrite_conflicts(
        &self,
        out: &mut SqlFragments,
        change: &mut EncodedChange,
        conflicts: &[KeyConflict],
    ) {
        let start = out.len();
        change.removals = FragmentRange { first: out.next_index(), count: conflicts.len() };
        for KeyConflict { key_condition, removable, is_other_row, .. } in conflicts {
            let condition = all_of(&[key_condition.clone(), removable.clone(), is_other_row.clone()]);
            out.text.extend([b"DELETE FROM ".as_slice(), &self.table, b" WHERE ", &condition].concat());
            out.end_fragment();
        }

        change.bytes += out.len() - start + conflicts.len();
        // The conflict tokens do not cover the other keys of a deleted row, so the change must keep its position.
        change.standalone = true;
    }

    /// Returns a query for the conflicting row. Its first column is 1 if [`Self::overwrite_conflicts`] would delete
    /// the row, and the other columns are the input of [`Self::display_target_row`].
    pub fn conflict_query(&self, conflict: &KeyConflict) -> Vec<u8> {
        // The same transaction may insert the row that it updates, so the target may still lack that row. If the key
        // changes, the resulting NULL of `is_other_row` therefore counts as a conflict.
        let test: &[u8] = if conflict.changes_key { b" IS NOT FALSE" } else { b"" };
        let condition = all_of(&[conflict.key_condition.clone(), [&conflict.is_other_row, test].concat()]);
        let list = [&conflict.removable, b",".as_slice(), self.display_select_list().as_bytes()].concat();
        [b"SELECT ".as_slice(), &list, b" FROM ", &self.table, b" WHERE ", &condition, b" LIMIT 1"].concat()
    }

    /// Returns `None` if the change cannot conflict in `key`, or if the new value of the key is unknown.
    fn key_conflict(
        &self,
        key: &UniqueKey,
        before: Option<RowImage<'_, '_>>,
        after: RowImage<'_, '_>,
        uses_defaults: bool,
    ) -> Result<Option<KeyConflict>, WriteError> {
        let columns = || key.parts.iter().map(|part| part.column);
        let changes_key = uses_defaults
            || before.is_none_or(|before| columns().any(|i| !is_unchanged(before[i], after[i])));
        if !changes_key
            && self.identity.as_ref().is_some_and(|identity| identity.iter().copied().eq(columns()))
        {
            return Ok(None);
        }

        // The conditions on the parts that the change writes, and on those that an UPDATE keeps.
        let mut written = Vec::new();
        let mut kept = Vec::new();
        let mut removable = if key.is_unique_on_source { b"TRUE".to_vec() } else { b"FALSE".to_vec() };
        for part in &key.parts {
            let plan = &self.columns[part.column];
            let (conditions, value) = match (&after[part.column], &plan.omitted_value, before) {
                (Some(Value::Null), ..) => return Ok(None),
                (Some(value), ..) => (&mut written, self.key_part_literal(part, value)?),
                (None, OmittedValue::Default(text), _) if uses_defaults && part.prefix.is_none() => {
                    (&mut written, text.to_vec())
                }
                (None, _, Some(before)) if !uses_defaults && !plan.generated => {
                    (&mut kept, self.select_from_updated_row(&plan.quoted, before)?)
                }
                (None, ..) => return Ok(None),
            };
            let column = part.indexed_prefix(&plan.quoted);
            let value = part.indexed_prefix(&value);
            conditions.push([&column, b"=".as_slice(), &value].concat());
            if let Some(comparison) = part.source {
                comparison.push_condition(&mut removable, &column, &value);
            }
        }
        if written.is_empty() {
            return Ok(None);
        }

        let is_other_row = match before {
            None => b"TRUE".to_vec(),
            Some(before) => {
                let differs = [b"(".as_slice(), &all_of(&written), b") IS NOT TRUE"].concat();
                self.select_from_updated_row(&differs, before)?
            }
        };

        let key_condition = all_of(&[written, kept].concat());
        Ok(Some(KeyConflict { index: key.name.clone(), key_condition, removable, is_other_row, changes_key }))
    }

    fn key_part_literal(&self, part: &UniquePart, value: &Value<'_>) -> Result<Vec<u8>, WriteError> {
        let mut plan = self.columns[part.column].clone();
        // LEFT and the source's comparison would treat a literal without an introducer as bytes, so it gets one.
        if let (StringEncoding::Same, Some(charset)) = (&plan.encoding, &plan.target_charset)
            && (part.prefix.is_some() || part.source.is_some())
        {
            plan.encoding = StringEncoding::Introduced(introducer(charset));
        }

        let mut literal = Vec::new();
        // The empty text equals both index 0 and an empty member, so such a value is written as its number.
        if member_label(&plan, value).is_some_and(|label| label.is_empty()) {
            push_member_number(&mut literal, &plan, value);
        } else {
            push_value(&mut literal, &plan, value)?;
        }
        Ok(literal)
    }

    /// Returns a subquery for `expression` in the row that an UPDATE matches. MySQL lets a DELETE read its own table
    /// only through a materialised derived table.
    fn select_from_updated_row(
        &self,
        expression: &[u8],
        before: RowImage<'_, '_>,
    ) -> Result<Vec<u8>, WriteError> {
        let mut key = Vec::new();
        self.push_identity_condition(&mut key, Some(before), None)?;
        let mut rest = Vec::new();
        self.push_full_row_condition(&mut rest, before)?;

        let select =
            [b"SELECT ", expression, b" AS v FROM ", &self.table, b" WHERE ", &all_of(&[key, rest])].concat();
        Ok([b"(SELECT updated.v FROM (".as_slice(), &select, b" LIMIT 1) updated)"].concat())
    }
}

fn all_of(conditions: &[Vec<u8>]) -> Vec<u8> {
    let present: Vec<&[u8]> = conditions.iter().map(Vec::as_slice).filter(|text| !text.is_empty()).collect();
    present.join(b" AND ".as_slice())
}
