//! Matches many rows by their key, at a cost per row that hardly grows with their number.

use dm_binlog::{DecodeError, Value};

use super::{
    row_hash::{RowHash, is_listable},
    sorted_rows::{SortedRows, push_all, push_list},
};
use crate::row::{change::RowImage, columns::plan::ColumnPlan, values::literal::push_value};

/// For fewer rows, comparing each row with all keys is as fast.
const MIN_ROWS: usize = 8;
/// Reading the rows between integer keys that are this close is cheaper than looking up each key.
const MAX_AVERAGE_GAP: i128 = 3;

/// Returns how many values of an index with this many columns one statement may list.
///
/// MySQL scans the table if planning needs more than `range_optimizer_max_mem_size`. That memory grows with the square of
/// the values that share their first column.
pub(crate) fn max_listed_values(columns: usize) -> usize {
    if columns == 1 { 500 } else { 256 / columns }
}

/// A unique key whose values have a number: the value of a single integer, or else a checksum.
#[derive(Debug, Clone)]
pub(crate) struct KeyList {
    pub positions: Vec<usize>,
    /// The quoted columns, separated by commas.
    names: Vec<u8>,
    hash: Option<RowHash>,
    /// Whether an UPDATE may read a range of the key. A range includes other rows, which another lane may have locked.
    /// Only on the primary key does an UPDATE not wait for those rows.
    pub may_scan: bool,
}

impl KeyList {
    /// Returns `None` if a column of the key is not supported.
    pub(crate) fn new(plans: &[ColumnPlan], positions: &[usize], is_primary: bool) -> Option<Self> {
        if !positions.iter().all(|&i| is_listable(&plans[i])) {
            return None;
        }

        let is_integer = matches!(positions, &[i] if plans[i].target_kind.is_integer());
        let mut names = Vec::new();
        push_list(&mut names, b",", positions, |out, &i| out.extend_from_slice(&plans[i].quoted));
        let hash = if is_integer { None } else { Some(RowHash::new(plans, positions)?) };
        Some(Self { positions: positions.to_vec(), names, hash, may_scan: is_primary })
    }

    /// Returns the quoted column if the key is a single integer.
    pub(crate) fn integer_column(&self) -> Option<&[u8]> {
        self.hash.is_none().then_some(&self.names)
    }

    /// Returns the SQL expression for a row's number.
    pub(crate) fn operand(&self) -> &[u8] {
        self.hash.as_ref().map_or(&self.names, |hash| &hash.checksum_sql)
    }

    /// Returns the number of a row, or `None` if the image lacks its key. Appends the literals of a key that is not a
    /// single integer.
    pub(crate) fn encode(
        &self,
        out: &mut Vec<u8>,
        plans: &[ColumnPlan],
        image: RowImage<'_, '_>,
    ) -> Result<Option<i128>, DecodeError> {
        let Some(hash) = &self.hash else {
            return Ok(match image[self.positions[0]] {
                Some(Value::Int(number)) => Some(number.into()),
                Some(Value::UInt(number)) => Some(number.into()),
                _ => None,
            });
        };

        for &i in &self.positions {
            let Some(value) = &image[i] else { return Ok(None) };
            push_value(out, &plans[i], value)?;
            out.push(b',');
        }
        out.pop();
        Ok(Some(hash.checksum(plans, image)?.into()))
    }

    /// Sorts rows by their numbers. Returns `None` if they are few, or if a number is missing or ambiguous.
    pub(crate) fn sort<'a, T>(
        &'a self,
        rows: &'a [T],
        number: impl Fn(&T) -> Option<i128>,
    ) -> Option<SortedRows<'a, T>> {
        if rows.len() < MIN_ROWS {
            return None;
        }
        let numbered = rows.iter().map(|row| Some((number(row)?, row))).collect::<Option<_>>()?;
        SortedRows::new(self.operand(), numbered)
    }

    /// Appends a condition that matches the rows. `literals` returns the text that [`Self::encode`] has appended.
    pub(crate) fn push_condition<'l, T>(
        &self,
        out: &mut Vec<u8>,
        sorted: &SortedRows<'_, T>,
        is_update: bool,
        literals: impl Fn(&T) -> &'l [u8],
    ) {
        let (first, last) = sorted.bounds();
        let may_scan = self.may_scan && is_update;

        if self.hash.is_some() {
            push_all(out, &[b"(", &self.names, b") IN (("]);
            // The server sorts the keys twice, which is faster if they are almost in order.
            let mut keys: Vec<_> = sorted.rows.iter().map(|(_, row)| literals(row)).collect();
            keys.sort_unstable();
            push_list(out, b"),(", keys, Vec::extend_from_slice);
            // A key that is equal only by its collation has another checksum, and would get another row's values, so
            // the checksum must be in the list too.
            push_all(out, &[b")) AND ", self.operand()]);
        } else if may_scan && last - first < MAX_AVERAGE_GAP * sorted.rows.len() as i128 {
            push_all(out, &[&self.names, format!(" BETWEEN {first} AND {last}").as_bytes()]);
            if sorted.is_consecutive() {
                return;
            }
            // The addition keeps the server from looking each key up.
            push_all(out, &[b" AND ", &self.names, b"+0"]);
        } else {
            out.extend_from_slice(&self.names);
        }

        out.extend_from_slice(b" IN (");
        sorted.push_numbers(out);
        out.push(b')');
    }
}
