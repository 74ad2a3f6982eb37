//! Applies partial JSON updates to the previous value and prints the result.
//!
//! Each diff (`sql/json_diff.h`) has an operation, a path and, except for a removal, a value in binary JSON.
//! Only the containers on a path are parsed; all other values stay in their binary form.

use std::borrow::Cow;

use crate::error::DecodeError;
use crate::jsonb::{JsonPrinter, MAX_DEPTH};
use crate::jsonb_container::{JsonElement, JsonElements, RawJsonValue, json_type};
use crate::jsonb_path::{self, PathLeg};
use crate::reader::Reader;

const REPLACE: u8 = 0;
const INSERT: u8 = 1;
const REMOVE: u8 = 2;

/// Applies the partial update `diffs` to the binary JSON document `before`, and appends the result as JSON
/// text.
///
/// # Errors
/// Fails if the input is corrupt, or if a diff does not apply to `before`.
pub fn changed_json_to_text(before: &[u8], diffs: &[u8], out: &mut Vec<u8>) -> Result<(), DecodeError> {
    let total = before.len().saturating_add(diffs.len());
    // Empty input is the JSON `null`.
    let (kind, body) = before.split_first().unwrap_or((&json_type::LITERAL, &[0]));
    let mut root = JsonNode::Stored(RawJsonValue { kind: *kind, body, base: 1 });
    // A document has fewer elements than bytes, unless its values overlap, which the server never writes.
    let mut budget = total;

    let mut reader = Reader::new(diffs);
    while !reader.is_empty() {
        let at = reader.offset();
        let operation = reader.u8()?;
        let len = reader.lenenc()?;
        let path_at = reader.offset();
        let path = jsonb_path::parse(reader.take_u64(len)?, path_at)?;
        let (last, parents) = path
            .split_last()
            .ok_or_else(|| DecodeError::invalid(path_at, "path in a partial JSON update"))?;

        let mut parent = &mut root;
        for leg in parents {
            parent = parent.child(leg, &mut budget, path_at)?;
        }
        match operation {
            REPLACE => *parent.child(last, &mut budget, path_at)? = read_diff_value(&mut reader)?,
            INSERT => {
                let value = read_diff_value(&mut reader)?;
                parent.insert(last, value, &mut budget, path_at)?;
            }
            REMOVE => parent.remove(last, &mut budget, path_at)?,
            other => {
                return Err(DecodeError::unsupported(at, "partial JSON update operation", u64::from(other)));
            }
        }
    }

    root.print(&mut JsonPrinter::new(out, total), 0)
}

/// Reads the value of a diff: a length, a type byte and the binary JSON data.
fn read_diff_value<'a>(reader: &mut Reader<'a>) -> Result<JsonNode<'a>, DecodeError> {
    let len = reader.lenenc()?;
    let at = reader.offset();
    let (kind, body) = reader
        .take_u64(len)?
        .split_first()
        .ok_or_else(|| DecodeError::invalid(at, "partial JSON update: the new value is missing"))?;
    Ok(JsonNode::Stored(RawJsonValue { kind: *kind, body, base: at + 1 }))
}

/// A JSON value that is parsed only as deeply as the diffs require.
#[derive(Debug)]
enum JsonNode<'a> {
    Stored(RawJsonValue<'a>),
    /// Sorted by length of the key, then by its bytes.
    Object(Vec<(Cow<'a, [u8]>, JsonNode<'a>)>),
    Array(Vec<JsonNode<'a>>),
}

impl<'a> JsonNode<'a> {
    /// Parses one level of a binary object or array into child nodes. Each element consumes one unit of
    /// `budget`, which bounds the work for corrupt input.
    fn expand(&mut self, budget: &mut usize) -> Result<(), DecodeError> {
        let Self::Stored(stored) = self else { return Ok(()) };
        if !stored.is_container() {
            return Ok(());
        }

        let base = stored.base;
        let mut elements = JsonElements::open(*stored)?;
        let mut members = Vec::new();
        let mut cells = Vec::new();
        let object = elements.is_object();
        while let Some(JsonElement { key, value }) = elements.advance()? {
            *budget = budget
                .checked_sub(1)
                .ok_or_else(|| DecodeError::invalid(base, "JSON document: its values overlap"))?;
            match key {
                Some(key) => members.push((Cow::Borrowed(key), Self::Stored(value))),
                None => cells.push(Self::Stored(value)),
            }
        }

        *self = if object { Self::Object(members) } else { Self::Array(cells) };
        Ok(())
    }

    /// Returns the member or array cell that `leg` selects. Fails with offset `at` if there is none.
    fn child(&mut self, leg: &PathLeg<'_>, budget: &mut usize, at: usize) -> Result<&mut Self, DecodeError> {
        self.expand(budget)?;
        let found = match (self, leg) {
            (Self::Object(members), PathLeg::Member(name)) => {
                members.iter_mut().find(|(key, _)| key == name).map(|(_, node)| node)
            }
            (Self::Array(cells), PathLeg::Cell(_) | PathLeg::FromLast(_)) => {
                leg.index(cells.len()).and_then(|i| cells.get_mut(i))
            }
            _ => None,
        };
        found.ok_or_else(|| diff_mismatch_error(at))
    }

    /// Inserts `value` as the member or array cell that `leg` selects. An array index is clamped to the
    /// array, and an existing member is an error.
    fn insert(
        &mut self,
        leg: &PathLeg<'a>,
        value: Self,
        budget: &mut usize,
        at: usize,
    ) -> Result<(), DecodeError> {
        self.expand(budget)?;
        match (self, leg) {
            (Self::Object(members), PathLeg::Member(name)) => {
                let order = |key: &Cow<'_, [u8]>| key.len().cmp(&name.len()).then_with(|| key.cmp(name));
                match members.binary_search_by(|(key, _)| order(key)) {
                    Ok(_) => return Err(diff_mismatch_error(at)),
                    Err(index) => members.insert(index, (name.clone(), value)),
                }
            }
            (Self::Array(cells), PathLeg::Cell(_) | PathLeg::FromLast(_)) => {
                let index = leg.index(cells.len()).unwrap_or(0).min(cells.len());
                cells.insert(index, value);
            }
            _ => return Err(diff_mismatch_error(at)),
        }
        Ok(())
    }

    /// Removes the member or array cell that `leg` selects. Fails with offset `at` if there is none.
    fn remove(&mut self, leg: &PathLeg<'_>, budget: &mut usize, at: usize) -> Result<(), DecodeError> {
        self.expand(budget)?;
        match (self, leg) {
            (Self::Object(members), PathLeg::Member(name)) => {
                let index =
                    members.iter().position(|(key, _)| key == name).ok_or_else(|| diff_mismatch_error(at))?;
                members.remove(index);
            }
            (Self::Array(cells), PathLeg::Cell(_) | PathLeg::FromLast(_)) => {
                let index = leg
                    .index(cells.len())
                    .filter(|i| *i < cells.len())
                    .ok_or_else(|| diff_mismatch_error(at))?;
                cells.remove(index);
            }
            _ => return Err(diff_mismatch_error(at)),
        }
        Ok(())
    }

    /// Prints the node as JSON text. `depth` is its nesting level.
    fn print(&self, printer: &mut JsonPrinter<'_>, depth: u32) -> Result<(), DecodeError> {
        if depth > MAX_DEPTH {
            return Err(DecodeError::invalid(0, "JSON document: it is nested too deeply"));
        }

        match self {
            Self::Stored(stored) => printer.write_value(*stored, depth)?,
            Self::Object(members) => {
                printer.write_bracket(b'{');
                for (index, (key, node)) in members.iter().enumerate() {
                    printer.write_element_prefix(index, Some(key));
                    node.print(printer, depth + 1)?;
                }
                printer.write_bracket(b'}');
            }
            Self::Array(cells) => {
                printer.write_bracket(b'[');
                for (index, node) in cells.iter().enumerate() {
                    printer.write_element_prefix(index, None);
                    node.print(printer, depth + 1)?;
                }
                printer.write_bracket(b']');
            }
        }
        Ok(())
    }
}

fn diff_mismatch_error(at: usize) -> DecodeError {
    DecodeError::invalid(at, "partial JSON update: it does not apply to the value in the before image")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// {"a": 1, "b": [true]}
    const DOC: [u8; 30] = [
        0x00, 2, 0, 29, 0, 18, 0, 1, 0, 19, 0, 1, 0, 0x05, 1, 0, 0x02, 20, 0, b'a', b'b', 1, 0, 7, 0, 0x04,
        1, 0, 0, 0,
    ];

    fn step(operation: u8, path: &str, value: Option<&[u8]>) -> Vec<u8> {
        let mut out = vec![operation, path.len() as u8];
        out.extend_from_slice(path.as_bytes());
        if let Some(value) = value {
            out.push(value.len() as u8);
            out.extend_from_slice(value);
        }
        out
    }

    fn changed(steps: &[Vec<u8>]) -> Result<String, DecodeError> {
        let mut out = Vec::new();
        changed_json_to_text(&DOC, &steps.concat(), &mut out)?;
        Ok(String::from_utf8(out).unwrap())
    }

    const SEVEN: &[u8] = &[0x05, 7, 0];

    #[test]
    fn empty_diff_changes_nothing() {
        assert_eq!(changed(&[]).unwrap(), r#"{"a": 1, "b": [true]}"#);
    }

    #[test]
    fn diffs_are_applied_in_order() {
        let steps = [
            step(REPLACE, "$.a", Some(SEVEN)),
            step(INSERT, "$.b[0]", Some(b"\x0C\x01x")),
            step(INSERT, "$.b[9]", Some(&DOC)),
            step(REPLACE, "$.b[last].a", Some(&[0x04, 2])),
            step(REMOVE, "$.b[1]", None),
            // Sorted by length first.
            step(INSERT, "$.\"a a\"", Some(&[0x04, 0])),
            step(INSERT, "$.z", Some(SEVEN)),
        ];
        let want = r#"{"a": 7, "b": ["x", {"a": false, "b": [true]}], "z": 7, "a a": null}"#;
        assert_eq!(changed(&steps).unwrap(), want);
    }

    #[test]
    fn inapplicable_diffs_are_rejected() {
        for wrong in [
            step(REPLACE, "$.c", Some(SEVEN)),
            step(REPLACE, "$", Some(SEVEN)),
            step(REPLACE, "$.b[1]", Some(SEVEN)),
            step(REPLACE, "$.b.a", Some(SEVEN)),
            step(REPLACE, "$.a[0]", Some(SEVEN)),
            step(INSERT, "$.a", Some(SEVEN)),
            step(INSERT, "$.a[0]", Some(SEVEN)),
            step(INSERT, "$.c.d", Some(SEVEN)),
            step(REMOVE, "$.c", None),
            step(REMOVE, "$.b[1]", None),
            step(3, "$.a", None),
            step(REPLACE, "$.a", Some(&[])),
            step(REPLACE, "$.a", None),
        ] {
            assert!(changed(std::slice::from_ref(&wrong)).is_err(), "{wrong:?}");
        }
    }
}
