//! Counts the items of a request body before it is decoded. An empty item takes two bytes on the wire, and hundreds in memory.
use prost_reflect::{Kind, MessageDescriptor};

use crate::wire::{DESCRIPTORS, take_field};

/// Limits the nesting, because the decoders of a body are recursive. No valid request has more than about ten levels.
pub(super) const MAX_DEPTH: usize = 32;
/// A gRPC message follows one byte of flags and four of length.
pub(super) const GRPC_HEADER_BYTES: usize = 5;

/// A JSON body has more than [`MAX_DEPTH`] levels.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TooDeep;

/// Returns the request type of the gRPC method at `path`. The content type cannot decide how a body is counted, because
/// not every handler checks it.
pub(super) fn grpc_request_type(path: &str) -> Option<MessageDescriptor> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    let service = DESCRIPTORS.get_service_by_name(service)?;
    service.methods().find(|known| known.name() == method).map(|known| known.input())
}

/// Counts the arrays and objects of a JSON text, and their elements after the first.
pub(super) fn count_json_items(json: &[u8]) -> Result<usize, TooDeep> {
    let mut items = 0;
    let mut depth = 0usize;
    let mut in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match (byte, in_string) {
            (b'"', _) => in_string = !in_string,
            // An escaped quote does not end the string.
            (b'\\', true) => _ = bytes.next(),
            (b'[' | b'{', false) if depth == MAX_DEPTH => return Err(TooDeep),
            (b'[' | b'{', false) => {
                depth += 1;
                items += 1;
            }
            (b']' | b'}', false) => depth = depth.saturating_sub(1),
            (b',', false) => items += 1,
            _ => {}
        }
    }
    Ok(items)
}

/// Counts the elements of the repeated fields and maps in a gRPC body, and stops soon after `limit`.
pub(super) fn count_grpc_items(request_type: &MessageDescriptor, body: &[u8], limit: usize) -> usize {
    let mut counter = Counter { items: 0, limit };
    // The decoder may allocate many items before it notices a fault, so every byte of a malformed body counts.
    counter.add_messages(request_type, body).map_or(body.len(), |()| counter.items)
}

struct Counter {
    items: usize,
    limit: usize,
}

impl Counter {
    /// Returns `None` if the body is malformed. The server decodes all messages, although it uses only the first.
    fn add_messages(&mut self, request_type: &MessageDescriptor, mut body: &[u8]) -> Option<()> {
        while !body.is_empty() && self.items <= self.limit {
            let (&[_flags, length @ ..], rest) = body.split_first_chunk::<GRPC_HEADER_BYTES>()?;
            let (message, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(length)).ok()?)?;
            self.add_fields(request_type, message, MAX_DEPTH)?;
            self.items += usize::from(!rest.is_empty());
            body = rest;
        }
        Some(())
    }

    fn add_fields(&mut self, descriptor: &MessageDescriptor, mut message: &[u8], depth: usize) -> Option<()> {
        while !message.is_empty() && self.items <= self.limit {
            let field = take_field(&mut message)?;
            // The decoder skips an unknown field.
            let Some(declared) = descriptor.get_field(field.number) else { continue };

            let is_repeated = declared.is_list() || declared.is_map();
            self.items += usize::from(is_repeated);
            match (declared.kind(), field.payload) {
                (Kind::Message(inner), Some(payload)) => {
                    self.add_fields(&inner, payload, depth.checked_sub(1)?)?
                }
                (Kind::String | Kind::Bytes, _) | (_, None) => {}
                // Each byte of a packed list can be a number.
                (_, Some(packed)) => self.items += packed.len(),
            }
        }
        Some(())
    }
}

/// Estimates the values and tokens of the YAML files and SQL statements within a body, up to `limit`.
pub(super) fn estimate_text_items(body: &[u8], limit: usize) -> usize {
    body.iter().filter(|byte| byte.is_ascii_punctuation()).take(limit).count()
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::{LoggedStatement, OperateCutoverRequest, QueryCheck};
    use prost::Message;

    use super::*;

    #[test]
    fn strings_count_neither_as_levels_nor_as_items() {
        let count = |text: String| count_json_items(text.as_bytes());
        let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
        assert_eq!(count(nested(MAX_DEPTH).repeat(2)), Ok(2 * MAX_DEPTH));
        assert_eq!(count(nested(MAX_DEPTH + 1)), Err(TooDeep));
        assert_eq!(count(format!(r#"["\",{}", 1, 2]"#, nested(100))), Ok(3));
    }

    #[test]
    fn nested_lists_further_messages_and_malformed_bodies_are_counted() {
        let statement = LoggedStatement { sql: "SELECT 1, 2".into(), count: 1, ..LoggedStatement::default() };
        let queries = QueryCheck { statements: vec![statement; 7], ..QueryCheck::default() };
        let message = OperateCutoverRequest { queries: Some(queries), ..Default::default() }.encode_to_vec();
        let body = [&[0, 0, 0, 0, u8::try_from(message.len()).unwrap()], message.as_slice()].concat();

        let request_type = grpc_request_type("/pb.Master/OperateCutover").unwrap();
        assert_eq!(count_grpc_items(&request_type, &body, 100), 7);
        assert_eq!(count_grpc_items(&request_type, &body, 3), 4);
        assert_eq!(count_grpc_items(&request_type, &body.repeat(2), 100), 15);
        assert_eq!(count_grpc_items(&request_type, &body[..50], 100), 50);
    }
}
