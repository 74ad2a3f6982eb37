//! Makes the pieces of a change.

use dm_binlog::Value;

use super::absent::Absent;
use super::change::{RowChange, RowImage};
use super::error::WriteError;
use super::literal::push_value;
use super::pieces::{Pieces, RowKind, RowPieces, push_bits, same};
use super::predicate::{push_exact_condition, push_key_condition};
use super::strict_mode::RowNeeds;
use super::tokens::TokenMode;
use super::writer::RowWriter;

impl RowWriter {
    /// Appends the pieces of a change.
    pub fn pieces(&self, out: &mut Pieces, change: RowChange<'_, '_>) -> Result<RowPieces, WriteError> {
        let (text, pieces) = (out.text.len(), out.ends.len());
        let written = match change {
            RowChange::Insert { after } => self.pieces_of(out, RowKind::Insert, None, Some(after)),
            RowChange::Update { before, after } => {
                self.pieces_of(out, RowKind::Update, Some(before), Some(after))
            }
            RowChange::Delete { before } => self.pieces_of(out, RowKind::Delete, Some(before), None),
        };
        // A change that failed half way leaves nothing behind.
        if written.is_err() {
            out.cut(text, pieces);
        }
        written
    }

    fn pieces_of(
        &self,
        out: &mut Pieces,
        kind: RowKind,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
    ) -> Result<RowPieces, WriteError> {
        for image in [before, after].into_iter().flatten() {
            self.check(image)?;
        }
        let begin = out.text.len();
        let key = out.next();
        self.key_condition(&mut out.text, before, after)?;
        out.end();
        let key_bytes = out.text.len() - begin;
        let rest = out.next();
        if let Some(before) = before {
            self.rest_condition(&mut out.text, before)?;
        }
        out.end();
        // An INSERT writes the source's defaults for what its image leaves out.
        let filled = |i: usize| kind == RowKind::Insert && self.columns[i].absent != Absent::LeaveOut;
        let written = |i: usize| {
            let there = value_of(after, i).is_some() || filled(i);
            after.is_some() && there && !self.columns[i].generated
        };
        let included = out.next();
        let values_written = push_bits(&mut out.text, self.columns.len(), written);
        out.end();
        let changed = out.next();
        let differs = |i: usize| {
            written(i) && (self.columns[i].loose || !same(value_of(before, i), value_of(after, i)))
        };
        let changes = push_bits(&mut out.text, self.columns.len(), differs);
        out.end();
        let values = out.next();
        let mut needs = RowNeeds::default();
        for (i, (plan, value)) in self.columns.iter().zip(after.unwrap_or_default()).enumerate() {
            if !written(i) {
                continue;
            }
            match (value, &plan.absent) {
                (Some(value), _) => {
                    plan.check(value)?;
                    needs += self.strict_mode.of_value(plan, value);
                    push_value(&mut out.text, plan, value)?;
                }
                (None, Absent::Null) => out.text.extend_from_slice(b"NULL"),
                (None, Absent::Default(text)) => out.text.extend_from_slice(text),
                (None, Absent::LeaveOut | Absent::Unknown) => return Err(self.not_full(i)),
            }
            out.end();
        }
        // `CASE WHEN key THEN value` for each column.
        let repeated = if kind == RowKind::Update { values_written * (key_bytes + 12) } else { 0 };
        Ok(RowPieces {
            kind,
            key,
            rest,
            values,
            included,
            changed,
            changes,
            // Of several rows a CASE sets the value, and the warnings are others.
            alone: self.stands_alone(kind, before, after) || (kind == RowKind::Update && needs.has_zeros()),
            again: false,
            needs,
            bytes: out.text.len() - begin + repeated + self.own_times.bytes() + 32,
        })
    }

    /// Whether a change could get in the way of other rows' changes in one statement.
    fn stands_alone(
        &self,
        kind: RowKind,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
    ) -> bool {
        // Rows of one INSERT are inserted in their order.
        if kind == RowKind::Insert {
            return false;
        }
        if *self.token_mode() != TokenMode::Keys {
            return true;
        }
        kind == RowKind::Update
            && !self.key_columns.iter().all(|&i| same(value_of(before, i), value_of(after, i)))
    }

    /// The identity key of the row as it was, or as it is where it was not there.
    fn key_condition(
        &self,
        out: &mut Vec<u8>,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
    ) -> Result<(), WriteError> {
        let Some(image) = before.or(after) else { return Ok(()) };
        for (n, &i) in self.identity.as_deref().unwrap_or_default().iter().enumerate() {
            let value = match &image[i] {
                Some(value) => value,
                // The target makes the key: nothing has to find the new row.
                None if before.is_none() => return Ok(()),
                None => return Err(self.not_full(i)),
            };
            if n > 0 {
                out.extend_from_slice(b" AND ");
            }
            push_key_condition(out, &self.columns[i], value)?;
        }
        Ok(())
    }

    /// Where the whole row is asked for, every value that the key does not say.
    fn rest_condition(&self, out: &mut Vec<u8>, before: RowImage<'_, '_>) -> Result<(), WriteError> {
        if !self.whole_row {
            return Ok(());
        }
        let key = self.identity.as_deref().unwrap_or_default();
        let mut and = false;
        for (i, (plan, value)) in self.columns.iter().zip(before).enumerate() {
            // A text key is equal under its collation only; other key columns are said already.
            let said = key.contains(&i) && !plan.target_kind.is_text();
            if plan.generated || plan.loose || said {
                continue;
            }
            let value: &Value<'_> = match value {
                Some(value) => value,
                // Without it the row might be another shard's.
                None => return Err(self.not_full(i)),
            };
            if and {
                out.extend_from_slice(b" AND ");
            }
            and = true;
            push_exact_condition(out, plan, value)?;
        }
        for condition in &self.left_out {
            if and {
                out.extend_from_slice(b" AND ");
            }
            and = true;
            out.extend_from_slice(condition.as_bytes());
        }
        Ok(())
    }
}

fn value_of<'v>(image: Option<RowImage<'_, 'v>>, column: usize) -> Option<Value<'v>> {
    image.and_then(|image| image[column])
}
