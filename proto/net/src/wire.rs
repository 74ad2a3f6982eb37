//! Reads encoded protobuf messages field by field, without decoding them.
use std::sync::LazyLock;

use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::DescriptorPool;

/// The descriptors of all messages and services.
pub(crate) static DESCRIPTORS: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(dm_proto::DESCRIPTORS).unwrap_or_default());

/// One occurrence of a field in an encoded message.
pub(crate) struct WireField<'a> {
    pub number: u32,
    /// The field's key and value.
    pub encoded: &'a [u8],
    /// The value, if it is a string, a message or a packed list.
    pub payload: Option<&'a [u8]>,
}

/// Removes the first field from `message`. Returns `None` if the field is malformed, or is a group, which no message of
/// ours has.
pub(crate) fn take_field<'a>(message: &mut &'a [u8]) -> Option<WireField<'a>> {
    let start = *message;
    let (number, wire_type) = decode_key(message).ok()?;
    let length = match wire_type {
        WireType::Varint => decode_varint(message).map(|_| 0).ok()?,
        WireType::ThirtyTwoBit => 4,
        WireType::SixtyFourBit => 8,
        WireType::LengthDelimited => usize::try_from(decode_varint(message).ok()?).ok()?,
        WireType::StartGroup | WireType::EndGroup => return None,
    };

    let value = message.split_off(..length)?;
    let payload = (wire_type == WireType::LengthDelimited).then_some(value);
    Some(WireField { number, encoded: &start[..start.len() - message.len()], payload })
}
