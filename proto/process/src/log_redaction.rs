//! Keeps row values out of the log, for `redact-info-log`.
//!
//! A server can quote a value anywhere in an error, with or without quotes, so no pattern finds them all. The log therefore
//! keeps only the text fields that are known to have none. Messages are constant text, and numbers are counters and ids.
use dm_proto::{
    error::Code,
    error_text::{code_numbers, server_error_number},
};

/// Replaces a redacted value, as in DM.
const PLACEHOLDER: &str = "?";

/// The fields that name an object, a member, a position or a state.
const KEPT_FIELDS: &str = "account address advice changed check cluster_id column connection credential event executed file \
     folder from gtid gtids kind leader lock master method mode name next object op owner owners path place position previous \
     routine server shard source sources stage table tables target task to transaction unit verdict version who worker";

/// The modules that never see a row, nor an error of a database.
const EXEMPT_MODULES: [&str; 6] =
    ["dm_consensus", "dm_master::program", "dm_master::server", "dm_net", "dm_process", "dm_worker::runtime"];

/// Returns whether the log lines of `module` can have row values.
pub(crate) fn may_log_rows(module: &str) -> bool {
    let is_within = |parent: &&str| {
        module.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    !EXEMPT_MODULES.iter().any(is_within)
}

/// Returns the text to log for a field. Of an error, its code with the code's meaning and the server's error number remain.
pub(crate) fn redact_field(name: &str, value: &str) -> String {
    if KEPT_FIELDS.split(' ').any(|kept| kept == name) {
        return value.to_owned();
    }

    let mut text = PLACEHOLDER.to_owned();
    if let Some(code) = code_numbers(value).next().and_then(Code::from_number) {
        text += &format!(" [code={}] {}", code.number(), code.entry().meaning);
    }
    if let Some(number) = server_error_number(value) {
        text += &format!(" Server error {number}.");
    }
    text
}
