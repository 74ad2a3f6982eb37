//! Row changes as text in pieces, which one statement or a statement for several rows is put together from.

use dm_binlog::Value;

use super::strict_mode::RowNeeds;

/// What a change does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RowKind {
    /// A new row.
    Insert,
    /// A changed row.
    Update,
    /// A row that is gone.
    Delete,
}

/// The text of many row changes.
#[derive(Debug, Clone, Default)]
pub struct Pieces {
    pub(super) text: Vec<u8>,
    /// Each piece begins where the one before ends.
    pub(super) ends: Vec<usize>,
}

/// One row change: where its pieces are.
#[derive(Debug, Clone, Copy)]
pub struct RowPieces {
    /// What it does.
    pub kind: RowKind,
    /// The condition on the identity key.
    pub(super) key: usize,
    /// What else has to hold of the row; empty where the key says it all.
    pub(super) rest: usize,
    /// The written values, in column order.
    pub(super) values: usize,
    /// Columns with a value, one bit for each.
    pub(super) included: usize,
    /// Columns whose value is another one than before; in number.
    pub(super) changed: usize,
    pub(super) changes: usize,
    /// The first of the statements that have to run before it, and their number.
    pub(super) preparations: (usize, usize),
    /// The key of the written row, followed by the piece that compares its stored generated columns.
    pub(super) check: Option<usize>,
    /// It has to be a statement of its own.
    pub(super) alone: bool,
    /// It may have been carried out before.
    pub(super) again: bool,
    /// What its values ask of the session.
    pub(super) needs: RowNeeds,
    /// Text that it takes in a statement for several rows, at most.
    pub(super) bytes: usize,
}

impl Pieces {
    /// Bytes of text so far.
    pub fn len(&self) -> usize {
        self.text.len()
    }

    /// Nothing is there.
    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// Removes everything.
    pub fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
    }

    /// Takes over all pieces of another buffer; gives what [`RowPieces::moved`] needs.
    pub fn append(&mut self, other: &mut Pieces) -> usize {
        if self.ends.is_empty() {
            // A large transaction's text is not copied.
            std::mem::swap(self, other);
            return 0;
        }
        let (base, pieces) = (self.text.len(), self.ends.len());
        self.text.append(&mut other.text);
        self.ends.extend(other.ends.drain(..).map(|end| end + base));
        pieces
    }

    pub(super) fn get(&self, piece: usize) -> &[u8] {
        let start = piece.checked_sub(1).and_then(|p| self.ends.get(p)).copied().unwrap_or(0);
        let end = self.ends.get(piece).copied().unwrap_or(start);
        self.text.get(start..end).unwrap_or_default()
    }

    pub(super) fn next(&self) -> usize {
        self.ends.len()
    }

    pub(super) fn end(&mut self) {
        self.ends.push(self.text.len());
    }

    pub(super) fn cut(&mut self, text: usize, pieces: usize) {
        self.text.truncate(text);
        self.ends.truncate(pieces);
    }
}

/// Whether a piece of bits has a column.
pub(super) fn has(bits: &[u8], column: usize) -> bool {
    bits.get(column / 8).is_some_and(|byte| byte >> (column % 8) & 1 == 1)
}

/// Appends a bit for each column; returns how many are wanted.
pub(super) fn push_bits(out: &mut Vec<u8>, columns: usize, wanted: impl Fn(usize) -> bool) -> usize {
    let mut count = 0;
    for first in (0..columns).step_by(8) {
        let bits = (first..columns.min(first + 8)).filter(|&i| wanted(i));
        out.push(bits.fold(0, |byte, i| {
            count += 1;
            byte | 1 << (i - first)
        }));
    }
    count
}

impl RowPieces {
    /// The same change after [`Pieces::append`] gave `by`.
    #[must_use]
    pub fn moved(mut self, by: usize) -> Self {
        self.key += by;
        self.rest += by;
        self.included += by;
        self.changed += by;
        self.values += by;
        self.preparations.0 += by;
        self.check = self.check.map(|piece| piece + by);
        self
    }

    /// Text that it takes in a statement, at most, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// It is written so that it may come again: foreign keys have nothing to do with it that they have not done before.
    pub fn comes_again(&self) -> bool {
        self.again
    }

    /// It may be written with others: it finds its row by a key that it does not change, and touches no other row.
    pub fn may_merge(&self) -> bool {
        !self.alone
    }

    /// Both can be rows of one statement, their tables being the same.
    pub fn merges_with(&self, other: &Self, pieces: &Pieces) -> bool {
        let like = self.kind == other.kind && self.again == other.again;
        !self.alone && !other.alone && like && self.same_columns(other, pieces)
    }

    fn same_columns(&self, other: &Self, pieces: &Pieces) -> bool {
        pieces.get(self.included) == pieces.get(other.included)
    }

    /// One change that does what `self` and then `next` do, if there is such a one. The caller has made sure that nothing
    /// between them touched a key of this row.
    #[must_use]
    pub fn then(&self, next: &Self, pieces: &mut Pieces) -> Option<Self> {
        if self.alone
            || next.alone
            || self.again
            || next.again
            || pieces.get(self.key) != pieces.get(next.key)
        {
            return None;
        }
        match (self.kind, next.kind) {
            // The row is looked for as it was before both.
            (RowKind::Insert | RowKind::Update, RowKind::Update) if self.same_columns(next, pieces) => {
                let bytes = self.bytes.max(next.bytes);
                let both = Self { values: next.values, needs: next.needs, check: next.check, bytes, ..*self };
                if pieces.get(self.changed) == pieces.get(next.changed) {
                    return Some(both);
                }
                let bits = |piece| pieces.get(piece).to_vec();
                let (a, b) = (bits(self.changed), bits(next.changed));
                let changed = pieces.next();
                let any = |i: usize| has(&a, i) || has(&b, i);
                let changes = push_bits(&mut pieces.text, a.len().max(b.len()) * 8, any);
                pieces.end();
                Some(Self { changed, changes, ..both })
            }
            (RowKind::Update, RowKind::Delete) => {
                Some(Self { key: self.key, rest: self.rest, bytes: self.bytes, ..*next })
            }
            _ => None,
        }
    }
}

/// The value is not changed, or the after image leaves it out, which says the same.
pub(super) fn same(before: Option<Value<'_>>, after: Option<Value<'_>>) -> bool {
    match (before, after) {
        (_, None) => true,
        // Equal numbers, but not the same: `0` and `-0`.
        (Some(Value::Float(a)), Some(Value::Float(b))) => a.to_bits() == b.to_bits(),
        (Some(Value::Double(a)), Some(Value::Double(b))) => a.to_bits() == b.to_bits(),
        (before, after) => before == after,
    }
}
