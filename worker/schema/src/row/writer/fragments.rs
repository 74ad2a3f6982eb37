//! Row changes encoded as SQL fragments, from which single-row and multi-row statements are assembled.

use std::ops::Range;

use dm_binlog::Value;

use crate::row::columns::strict_mode::StrictModeNeeds;

/// The kind of a row change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowKind {
    /// An inserted row.
    Insert,
    /// An updated row.
    Update,
    /// A deleted row.
    Delete,
}

/// A buffer with the SQL fragments of many row changes.
#[derive(Debug, Clone, Default)]
pub struct SqlFragments {
    pub(crate) text: Vec<u8>,
    /// The end offset of each fragment, at which the next one starts.
    pub(crate) ends: Vec<usize>,
}

/// Consecutive fragments of a [`SqlFragments`] buffer.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FragmentRange {
    pub first: usize,
    pub count: usize,
}

impl FragmentRange {
    pub(crate) fn indexes(self) -> Range<usize> {
        self.first..self.first + self.count
    }
}

/// One row change, as indexes into a [`SqlFragments`] buffer.
#[derive(Debug, Clone, Copy)]
pub struct EncodedChange {
    /// The kind of the change.
    pub kind: RowKind,
    /// The condition on the identity key.
    pub(crate) key: usize,
    /// The condition on the other columns. It is empty if the key is sufficient.
    pub(crate) extra_condition: usize,
    /// The number by which a statement for many rows finds the row: its integer key, or a checksum.
    pub(crate) number: Option<i128>,
    /// The first of the other fragments that such a statement needs to find the row.
    pub(crate) lookup: usize,
    /// Whether an UPDATE by key has a JSON expression, which would make all documents of its statement slower.
    pub(crate) has_expression: bool,
    /// Whether an UPDATE changes a value of a unique index.
    pub(crate) changes_unique_key: bool,
    /// The written values, in column order.
    pub(crate) values: usize,
    /// The bitmap of the columns that have a value.
    pub(crate) included: usize,
    /// The bitmap of the columns whose value changes.
    pub(crate) changed: usize,
    pub(crate) changed_count: usize,
    /// The statements that must run before the change.
    pub(crate) preparations: FragmentRange,
    /// The statements that delete the rows which the change overwrites.
    pub(crate) removals: FragmentRange,
    /// The key of the written row, followed by the fragment that compares its stored generated columns.
    pub(crate) check: Option<usize>,
    /// Whether the change needs a statement of its own.
    pub(crate) standalone: bool,
    /// Whether the change may already have been applied.
    pub(crate) is_replay: bool,
    /// The properties of the values that decide whether strict mode is used.
    pub(crate) needs: StrictModeNeeds,
    /// The maximum size of the change in a multi-row statement.
    pub(crate) bytes: usize,
}

impl SqlFragments {
    /// Returns the total size of the fragments in bytes.
    pub fn len(&self) -> usize {
        self.text.len()
    }

    /// Returns whether the buffer has no text.
    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// Removes all fragments.
    pub fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
    }

    /// Moves all fragments of `other` to this buffer. Returns the index offset to pass to
    /// [`EncodedChange::shifted`].
    pub fn append(&mut self, other: &mut SqlFragments) -> usize {
        if self.ends.is_empty() {
            // Swapping avoids copying the text of a large transaction.
            std::mem::swap(self, other);
            return 0;
        }

        let text_offset = self.text.len();
        let index_offset = self.ends.len();
        self.text.append(&mut other.text);
        self.ends.extend(other.ends.drain(..).map(|end| end + text_offset));
        index_offset
    }

    pub(crate) fn get(&self, fragment: usize) -> &[u8] {
        let start =
            fragment.checked_sub(1).and_then(|previous| self.ends.get(previous)).copied().unwrap_or(0);
        let end = self.ends.get(fragment).copied().unwrap_or(start);
        self.text.get(start..end).unwrap_or_default()
    }

    /// Returns the index that the next fragment will have.
    pub(crate) fn next_index(&self) -> usize {
        self.ends.len()
    }

    /// Ends the fragment that is being written.
    pub(crate) fn end_fragment(&mut self) {
        self.ends.push(self.text.len());
    }

    /// Shortens the buffer to `text` bytes and the given number of fragments.
    pub(crate) fn truncate(&mut self, text: usize, fragments: usize) {
        self.text.truncate(text);
        self.ends.truncate(fragments);
    }
}

/// Returns whether the bit of `column` is set in a bitmap.
pub(crate) fn has_bit(bits: &[u8], column: usize) -> bool {
    bits.get(column / 8).is_some_and(|byte| byte >> (column % 8) & 1 == 1)
}

/// Appends a bitmap of the wanted columns and returns their number.
pub(crate) fn push_bitmap(out: &mut Vec<u8>, columns: usize, wanted: impl Fn(usize) -> bool) -> usize {
    let mut count = 0;
    for first in (0..columns).step_by(8) {
        let mut byte = 0;
        for i in first..columns.min(first + 8) {
            if wanted(i) {
                byte |= 1 << (i - first);
                count += 1;
            }
        }
        out.push(byte);
    }
    count
}

impl EncodedChange {
    /// Returns the change with its indexes shifted by the offset that [`SqlFragments::append`] returned.
    #[must_use]
    pub fn shifted(mut self, by: usize) -> Self {
        self.key += by;
        self.lookup += by;
        self.extra_condition += by;
        self.included += by;
        self.changed += by;
        self.values += by;
        self.preparations.first += by;
        self.removals.first += by;
        self.check = self.check.map(|fragment| fragment + by);
        self
    }

    /// Returns the maximum number of bytes that the change adds to a statement.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the change is encoded for safe mode, in which foreign key actions must not be
    /// repeated.
    pub fn is_replay(&self) -> bool {
        self.is_replay
    }

    /// Returns whether the change may be part of a multi-row statement.
    pub fn may_merge(&self) -> bool {
        !self.standalone
    }

    /// Returns whether the row's stored generated columns are verified after the change.
    pub fn has_check(&self) -> bool {
        self.check.is_some()
    }

    /// Returns whether two changes of the same table can be written in one statement.
    pub fn merges_with(&self, other: &Self, fragments: &SqlFragments) -> bool {
        let same_kind = self.kind == other.kind
            && self.is_replay == other.is_replay
            && self.has_expression == other.has_expression;
        !self.standalone && !other.standalone && same_kind && self.same_columns(other, fragments)
    }

    /// Returns whether both changes write the same columns.
    fn same_columns(&self, other: &Self, fragments: &SqlFragments) -> bool {
        fragments.get(self.included) == fragments.get(other.included)
    }

    /// Combines this change and the `next` change of the same row into one: INSERT and UPDATE, two UPDATEs,
    /// or UPDATE and DELETE. Returns `None` if they cannot be combined, as in safe mode. The caller must
    /// ensure that no change between them touches a key of the row.
    #[must_use]
    pub fn compact_with(&self, next: &Self, fragments: &mut SqlFragments) -> Option<Self> {
        let may_combine =
            |change: &Self| !change.standalone && !change.is_replay && !change.changes_unique_key;
        if !may_combine(self) || !may_combine(next) || fragments.get(self.key) != fragments.get(next.key) {
            return None;
        }

        match (self.kind, next.kind) {
            // The combined change matches the row as it was before both changes.
            (RowKind::Insert | RowKind::Update, RowKind::Update) if self.same_columns(next, fragments) => {
                let bytes = self.bytes.max(next.bytes);
                let both = Self { values: next.values, needs: next.needs, check: next.check, bytes, ..*self };
                if fragments.get(self.changed) == fragments.get(next.changed) {
                    return Some(both);
                }

                // The combined change sets every column that either of the two changes.
                let earlier = fragments.get(self.changed).to_vec();
                let later = fragments.get(next.changed).to_vec();
                let columns = earlier.len().max(later.len()) * 8;
                let changed = fragments.next_index();
                let changed_count =
                    push_bitmap(&mut fragments.text, columns, |i| has_bit(&earlier, i) || has_bit(&later, i));
                fragments.end_fragment();
                Some(Self { changed, changed_count, ..both })
            }
            (RowKind::Update, RowKind::Delete) => Some(Self {
                key: self.key,
                extra_condition: self.extra_condition,
                bytes: self.bytes,
                ..*next
            }),
            _ => None,
        }
    }
}

/// Returns whether a column is unchanged: its values are identical, or the after image omits it.
pub(crate) fn is_unchanged(before: Option<Value<'_>>, after: Option<Value<'_>>) -> bool {
    match (before, after) {
        (_, None) => true,
        // Compare the bits, because `0` and `-0` are equal but not identical.
        (Some(Value::Float(a)), Some(Value::Float(b))) => a.to_bits() == b.to_bits(),
        (Some(Value::Double(a)), Some(Value::Double(b))) => a.to_bits() == b.to_bits(),
        (before, after) => before == after,
    }
}
