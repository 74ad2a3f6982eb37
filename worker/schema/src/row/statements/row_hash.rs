//! Hashes of a row's values that the worker and the target can both compute.

use std::{borrow::Cow, io::Write as _};

use dm_binlog::{DecodeError, Value, inflate_column};
use sha2::{Digest as _, Sha256};

use super::sorted_rows::{push_all, push_integer, push_list};
use crate::{
    model::TypeKind,
    row::{
        change::RowImage,
        columns::{
            fit::ColumnFit,
            plan::{ColumnPlan, StringEncoding},
        },
        values::literal::push_member_number,
    },
};

/// The hexadecimal digits of SHA-256 that identify a row.
pub(crate) const DIGEST_LENGTH: usize = 32;

/// The text that represents a column in a hash. It is empty only for NULL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HashInput {
    Number,
    EnumIndex,
    Temporal,
    /// The hash of the stored bytes, whose concatenation could exceed `max_allowed_packet`.
    Bytes,
    /// A floating-point number, rounded, because servers print it differently. Unequal values can have the same text.
    Rounded,
}

impl HashInput {
    /// Returns `None` if the worker cannot predict the text of the target's value.
    pub(crate) fn for_column(plan: &ColumnPlan) -> Option<Self> {
        use TypeKind::*;
        let from = plan.source_kind;
        let to = plan.target_kind;
        let is_same = from == to && plan.fit == ColumnFit::Same;
        let keeps_bytes = match &plan.encoding {
            StringEncoding::Same => true,
            StringEncoding::Introduced(name) => {
                name == "_utf8mb4" && plan.target_charset.as_deref() == Some("utf8mb4")
            }
            _ => false,
        };

        match to {
            _ if from.is_integer() && to.is_integer() => Some(Self::Number),
            _ if from.is_text() && to.is_text() && keeps_bytes => Some(Self::Bytes),
            _ if !is_same || plan.printed_decimals.is_some() => None,
            Decimal => Some(Self::Number),
            Enum if plan.labels.is_none() => Some(Self::EnumIndex),
            Date | Time | DateTime | Timestamp => Some(Self::Temporal),
            Float | Double => Some(Self::Rounded),
            _ => to.is_binary().then_some(Self::Bytes),
        }
    }
}

/// Returns whether `(column, ..) IN ((literal, ..), ..)` can look a column up in an index.
pub(crate) fn is_listable(plan: &ColumnPlan) -> bool {
    use TypeKind::{Binary, Char, VarBinary, VarChar};
    match (HashInput::for_column(plan), plan.target_kind) {
        (Some(HashInput::Number | HashInput::Temporal), _) | (Some(HashInput::Bytes), Binary | VarBinary) => {
            true
        }
        (Some(HashInput::Bytes), Char | VarChar) => {
            matches!(plan.target_charset.as_deref(), Some("utf8mb4" | "utf8mb3" | "latin1" | "ascii"))
        }
        _ => false,
    }
}

/// The hashes of some columns of a table.
#[derive(Debug, Clone)]
pub(crate) struct RowHash {
    columns: Vec<(usize, HashInput)>,
    /// The SQL expression for [`Self::checksum`].
    pub checksum_sql: Vec<u8>,
    /// The SQL expression for [`Self::push_digest`].
    pub digest_sql: Vec<u8>,
}

impl RowHash {
    /// Covers those of the columns at `positions` that have a [`HashInput`]. Returns `None` if there are none.
    pub(crate) fn new(plans: &[ColumnPlan], positions: &[usize]) -> Option<Self> {
        let columns: Vec<_> =
            positions.iter().filter_map(|&i| Some((i, HashInput::for_column(&plans[i])?))).collect();
        if columns.is_empty() {
            return None;
        }

        let checksum_sql = hash_sql(plans, &columns, b"CRC32(", b")");
        let digest_sql =
            hash_sql(plans, &columns, b"LEFT(SHA2(", format!(",256),{DIGEST_LENGTH})").as_bytes());
        Some(Self { columns, checksum_sql, digest_sql })
    }

    /// Returns a CRC-32, which is cheap for the server, but can be equal for different rows.
    pub(crate) fn checksum(&self, plans: &[ColumnPlan], image: RowImage<'_, '_>) -> Result<u32, DecodeError> {
        let text = self.text(plans, image, |out, bytes| push_integer(out, crc32fast::hash(bytes).into()))?;
        Ok(crc32fast::hash(&text))
    }

    /// Appends a cryptographic hash.
    pub(crate) fn push_digest(
        &self,
        out: &mut Vec<u8>,
        plans: &[ColumnPlan],
        image: RowImage<'_, '_>,
    ) -> Result<(), DecodeError> {
        push_sha2(out, &self.text(plans, image, push_sha2)?);
        Ok(())
    }

    /// Returns the text that is hashed. It must equal the text that [`hash_sql`] makes the server build.
    fn text(
        &self,
        plans: &[ColumnPlan],
        image: RowImage<'_, '_>,
        push_hash: impl Fn(&mut Vec<u8>, &[u8]),
    ) -> Result<Vec<u8>, DecodeError> {
        let mut out = Vec::with_capacity(128);
        let rounded = |x: f64| (x.clamp(-1e12, 1e12) * 1_048_576.0).floor() as i128;

        for &(i, _) in &self.columns {
            match image[i].unwrap_or(Value::Null) {
                Value::Bytes(bytes) => push_hash(&mut out, &stored_bytes(&plans[i], bytes)),
                Value::CompressedBytes(bytes) => push_hash(&mut out, &inflate_column(bytes)?),
                Value::Float(x) => push_integer(&mut out, rounded(x.into())),
                Value::Double(x) => push_integer(&mut out, rounded(x)),
                value @ Value::Enum(_) => push_member_number(&mut out, &plans[i], &value),
                value => value.write_text(&mut out)?,
            }
            out.push(b',');
        }
        out.pop();
        Ok(out)
    }
}

/// Returns the SQL expression that hashes `columns`. `open` and `close` enclose the argument of the hash function.
fn hash_sql(plans: &[ColumnPlan], columns: &[(usize, HashInput)], open: &[u8], close: &[u8]) -> Vec<u8> {
    // CONCAT_WS skips NULL, so the commas are arguments.
    let mut out = [open, b"CONCAT_WS('',"].concat();
    push_list(&mut out, b",',',", columns, |out, &(i, input)| {
        let column = plans[i].quoted.as_slice();
        match input {
            // The addition removes the padding of ZEROFILL.
            HashInput::Number | HashInput::EnumIndex => push_all(out, &[column, b"+0"]),
            HashInput::Temporal => push_all(out, &[column]),
            HashInput::Bytes => push_all(out, &[open, b"CAST(", column, b" AS BINARY)", close]),
            HashInput::Rounded => {
                push_all(out, &[b"CAST(FLOOR(LEAST(GREATEST(", column, b",-1e12),1e12)*1048576) AS SIGNED)"]);
            }
        }
    });
    push_all(&mut out, &[b")", close]);
    out
}

/// Restores the trailing zero bytes that the binlog omits from a BINARY value.
fn stored_bytes<'b>(plan: &ColumnPlan, logged: &'b [u8]) -> Cow<'b, [u8]> {
    match plan.encoding {
        StringEncoding::Padded(length) if logged.len() < length => {
            [logged, &vec![0; length - logged.len()]].concat().into()
        }
        _ => logged.into(),
    }
}

fn push_sha2(out: &mut Vec<u8>, bytes: &[u8]) {
    let digest = Sha256::digest(bytes);
    let first =
        digest[..DIGEST_LENGTH / 2].iter().fold(0_u128, |number, byte| number << 8 | u128::from(*byte));
    // Writing to memory does not fail.
    let _ = write!(out, "{first:032x}");
}
