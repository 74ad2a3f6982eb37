//! Decodes the after images of PARTIAL_UPDATE_ROWS events, in which a JSON value may be a diff against the
//! before image.

use crate::column::ColumnType;
use crate::error::{DecodeError, DecodeErrorKind};
use crate::reader::Reader;
use crate::rows_image::{ColumnPlan, ColumnSet};
use crate::value::Value;
use crate::value_decode::read_value;

/// Bit of a row's options: a bitmap of the table's JSON columns follows.
const PARTIAL_JSON: u64 = 1;

/// Decodes the after image of a partial update into `values`, pairing each JSON diff with its value in
/// `before`. The image consists of the row options, a bitmap of partial columns, a NULL bitmap and the
/// values.
pub(crate) fn read_partial_image<'r>(
    reader: &mut Reader<'r>,
    plan: &[ColumnPlan],
    set: &ColumnSet,
    before: &[Option<Value<'r>>],
    values: &mut Vec<Option<Value<'r>>>,
) -> Result<(), DecodeError> {
    values.clear();
    let at = reader.offset();
    let options = reader.lenenc()?;
    if options & !PARTIAL_JSON != 0 {
        return Err(DecodeError::unsupported(at, "row options", options));
    }

    let is_json = |column: &ColumnPlan| matches!(column.kind, ColumnType::Json { .. });
    let partial_bits = match options {
        0 => &[][..],
        // The bitmap has one bit for each JSON column of the table, even if the column is not in the image.
        _ => reader.take(plan.iter().filter(|c| is_json(c)).count().div_ceil(8))?,
    };
    let bit = |bits: &[u8], i: usize| bits.get(i / 8).is_some_and(|b| b & (1 << (i % 8)) != 0);
    let nulls = reader.take(set.present_count().div_ceil(8))?;

    let mut present_index = 0;
    let mut json_index = 0;
    for (i, column) in plan.iter().enumerate() {
        let mut partial = false;
        if is_json(column) {
            partial = bit(partial_bits, json_index);
            json_index += 1;
        }
        if !set.contains(i) {
            values.push(None);
            continue;
        }

        let null = bit(nulls, present_index);
        present_index += 1;
        values.push(Some(if null {
            Value::Null
        } else if partial {
            let at = reader.offset();
            let len = reader.u32()?;
            let diffs = reader.take_u64(u64::from(len))?;
            match before.get(i) {
                Some(Some(Value::Json(before))) => Value::ChangedJson { before, diffs },
                _ => return Err(DecodeError::new(at, DecodeErrorKind::PartialWithoutBefore(i))),
            }
        } else {
            read_value(reader, column.kind, column.unsigned, column.old_decimals)?
        }));
    }
    Ok(())
}
