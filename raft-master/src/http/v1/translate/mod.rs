//! Converts between DM's JSON and configuration files. The functions are pure.

mod cutover;
mod diff;
mod source;
mod status;
mod task_file;
mod task_json;
mod task_patch;
#[cfg(test)]
mod tests;
mod transform;
mod unsupported;

pub(super) use cutover::{cutover_json, cutover_options, cutover_plan_json};
pub(super) use diff::diff_json;
pub(super) use source::{source_file, source_json};
pub(super) use status::{source_status, subtask_statuses};
pub(super) use task_file::task_file;
pub(super) use task_json::task_json;
pub(super) use task_patch::patch_task_file;
pub(super) use unsupported::unsupported_settings;

use dm_proto::error::{Code, Error};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::schema::{MASKED_SECRET, Security};

/// Serialises a value as YAML.
pub(super) fn to_yaml(value: &impl Serialize) -> Result<String, Error> {
    // The cause is omitted because it could quote a secret.
    serde_saphyr::to_string(value).map_err(|_| {
        Code::ConfigYaml
            .error("cannot convert the configuration to YAML")
            .with_workaround(Code::Internal.entry().workaround)
    })
}

/// Inserts `value` under `key` unless it is `None`.
fn set_if_some(map: &mut Map<String, Value>, key: &str, value: Option<impl Into<Value>>) {
    if let Some(value) = value {
        map.insert(key.to_owned(), value.into());
    }
}

/// Removes the key that a connection `block` does not use: an empty `credential`, or the placeholder for the password
/// that a credential replaces. The stored password would otherwise be restored in its place.
fn remove_unused_login_key(block: &mut Map<String, Value>) {
    let text = |key: &str| block.get(key).and_then(Value::as_str).unwrap_or_default();
    if text("credential").is_empty() {
        block.shift_remove("credential");
    } else if ["", MASKED_SECRET].contains(&text("password")) {
        block.shift_remove("password");
    }
}

/// Converts TLS settings to a `security` section. Returns `None` if all fields are empty, which is what DM's
/// web UI sends without TLS.
fn security_section(given: &Security) -> Option<Value> {
    use base64::{Engine, engine::general_purpose::STANDARD};
    let Security { ssl_ca_content, ssl_cert_content, ssl_key_content, cert_allowed_cn } = given;
    if [ssl_ca_content, ssl_cert_content, ssl_key_content].iter().all(|pem| pem.is_empty())
        && cert_allowed_cn.iter().flatten().next().is_none()
    {
        return None;
    }
    Some(json!({
        "ssl-ca-base64": STANDARD.encode(ssl_ca_content),
        "ssl-cert-base64": STANDARD.encode(ssl_cert_content),
        "ssl-key-base64": STANDARD.encode(ssl_key_content),
        "cert-allowed-cn": cert_allowed_cn.clone().unwrap_or_default(),
    }))
}
