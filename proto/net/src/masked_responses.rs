//! Masks the passwords in every string of a response, so that no handler has to.
use std::{borrow::Cow, collections::HashMap, sync::LazyLock};

use dm_proto::masking::{mask_passwords, may_have_password};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint},
};
use prost_reflect::{Kind, MessageDescriptor};
use serde_json::Value;
use tonic::{Response, Status};

use crate::wire::{DESCRIPTORS, take_field};

/// The fields that a mask would corrupt. All other fields are masked, including those that are added later.
const VERBATIM_FIELDS: [&str; 18] = [
    // Configuration files can be imported again. Their secrets are masked or encrypted by key, unless an admin has
    // requested them.
    "pb.EncryptResponse.ciphertext",
    "pb.GetCfgResponse.cfg",
    "pb.GetSubTaskCfgResponse.cfgs",
    "pb.ListSourceConfigsResponse.sourceConfigs",
    "pb.ListTaskConfigsResponse.taskConfigs",
    "pb.OperateDocumentResponse.documents",
    // Operators execute these statements.
    "pb.CheckLine.conversion",
    "pb.CheckLine.rejectedSql",
    "pb.CutoverCheck.statements",
    "pb.CutoverServer.open_sql",
    "pb.GetDiffSqlResponse.sql",
    "pb.MissingGrant.statement",
    // These are the values of rows, which no viewer receives.
    "pb.DiffValue.text",
    "pb.DuplicateKey.sourceRow",
    "pb.DuplicateKey.targetRow",
    "pb.RepairedRow.values",
    "pb.ValidationError.dstData",
    "pb.ValidationError.srcData",
];

/// The messages of the package `pb` by their names in lower case, because Rust's names differ in case.
static MESSAGES: LazyLock<HashMap<String, MessageDescriptor>> = LazyLock::new(|| {
    let messages = DESCRIPTORS.all_messages().filter(|message| message.package_name() == "pb");
    messages.map(|message| (message.name().to_ascii_lowercase(), message)).collect()
});

/// Masks the passwords in the result of an RPC, whose response is the message `type_name` of the package `pb`.
pub fn mask_response<A: Message + Default>(
    type_name: &str,
    result: Result<Response<A>, Status>,
) -> Result<Response<A>, Status> {
    let mut response = result.map_err(mask_status)?;
    if let Some(masked) = mask_encoded(type_name, &response.get_ref().encode_to_vec())? {
        *response.get_mut() = A::decode(masked.as_slice()).map_err(|_| cannot_mask(type_name))?;
    }
    Ok(response)
}

/// Masks the passwords in every string of `json`. Returns whether a string has changed.
pub fn mask_json(json: &mut Value) -> bool {
    let mut has_changed = false;
    match json {
        Value::String(text) => {
            if let Cow::Owned(masked) = mask_passwords(text) {
                *text = masked;
                has_changed = true;
            }
        }
        Value::Array(items) => {
            for item in items {
                has_changed |= mask_json(item);
            }
        }
        Value::Object(fields) => {
            for value in fields.values_mut() {
                has_changed |= mask_json(value);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    has_changed
}

fn mask_status(status: Status) -> Status {
    let Cow::Owned(message) = mask_passwords(status.message()) else { return status };
    Status::with_metadata(status.code(), message, status.metadata().clone())
}

fn cannot_mask(type_name: &str) -> Status {
    Status::internal(format!("cannot mask the passwords in a {type_name}"))
}

/// Returns the masked encoding of a response, or `None` if it has no password.
fn mask_encoded(type_name: &str, encoded: &[u8]) -> Result<Option<Vec<u8>>, Status> {
    let descriptor = MESSAGES.get(&type_name.to_ascii_lowercase()).ok_or_else(|| cannot_mask(type_name))?;
    mask_message(descriptor, encoded)
}

fn mask_message(descriptor: &MessageDescriptor, message: &[u8]) -> Result<Option<Vec<u8>>, Status> {
    if !may_have_password(message) {
        return Ok(None);
    }

    let mut masked = Vec::new();
    let mut copied = 0;
    let mut rest = message;
    while !rest.is_empty() {
        let field = take_field(&mut rest).ok_or_else(|| cannot_mask(descriptor.name()))?;
        let (Some(payload), Some(declared)) = (field.payload, descriptor.get_field(field.number)) else {
            continue;
        };
        let replacement = match declared.kind() {
            _ if VERBATIM_FIELDS.contains(&declared.full_name()) => None,
            Kind::String => mask_string(&String::from_utf8_lossy(payload)).map(String::into_bytes),
            Kind::Message(inner) => mask_message(&inner, payload)?,
            _ => None,
        };
        let Some(replacement) = replacement else { continue };

        let end = message.len() - rest.len();
        masked.extend_from_slice(&message[copied..end - field.encoded.len()]);
        encode_key(field.number, WireType::LengthDelimited, &mut masked);
        encode_varint(replacement.len() as u64, &mut masked);
        masked.extend(replacement);
        copied = end;
    }

    if masked.is_empty() {
        return Ok(None);
    }
    masked.extend_from_slice(&message[copied..]);
    Ok(Some(masked))
}

/// Returns the masked text, or `None` if it has no password.
fn mask_string(text: &str) -> Option<String> {
    if !may_have_password(text.as_bytes()) {
        return None;
    }

    // Some of DM's responses have JSON in a string, which must remain valid.
    if let Ok(mut json) = serde_json::from_str::<Value>(text) {
        return mask_json(&mut json).then(|| json.to_string());
    }
    match mask_passwords(text) {
        Cow::Owned(masked) => Some(masked),
        Cow::Borrowed(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::pb::{GetValidationErrorResponse, ValidationError};

    use super::*;

    #[test]
    fn every_response_and_every_verbatim_field_has_a_descriptor() {
        for method in DESCRIPTORS.get_service_by_name("pb.Master").unwrap().methods() {
            assert_eq!(MESSAGES[&method.output().name().to_ascii_lowercase()], method.output());
        }
        for name in VERBATIM_FIELDS {
            let (message, field) = name.rsplit_once('.').unwrap();
            assert!(
                DESCRIPTORS.get_message_by_name(message).unwrap().get_field_by_name(field).is_some(),
                "{name}"
            );
        }
    }

    #[test]
    fn nested_strings_and_errors_are_masked_but_rows_are_not() {
        let response = |password: &str| {
            let error = ValidationError {
                id: "1".into(),
                src_data: "mysql://u:row@h".into(),
                message: format!("mysql://u:{password}@h"),
                ..ValidationError::default()
            };
            let msg = serde_json::json!([format!("PASSWORD \"{password}\""), "it's"]).to_string();
            GetValidationErrorResponse { result: true, msg, error: vec![error; 2] }
        };
        let mask = |result| mask_response("GetValidationErrorResponse", result);

        assert_eq!(mask(Ok(Response::new(response("pw")))).unwrap().into_inner(), response("******"));
        assert_eq!(mask(Err(Status::unknown("PASSWORD 'pw'"))).unwrap_err().message(), "PASSWORD '******'");
    }
}
