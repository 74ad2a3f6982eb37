//! The types of the HTTP API, with DM's names. The OpenAPI document is generated from them.

mod cluster;
mod cutover;
mod diff;
mod source;
mod status;
mod task;
mod template;
mod transform;

pub(super) use cluster::*;
pub(super) use cutover::*;
pub(super) use diff::*;
pub(super) use source::*;
pub(super) use status::*;
pub(super) use task::*;
pub(super) use template::*;
pub(super) use transform::*;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Replaces a secret in responses. In a request, it stands for the stored secret.
pub(super) const MASKED_SECRET: &str = "******";

/// An error response.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ErrorWithMessage {
    /// The error message, including the workaround.
    pub error_msg: String,
    /// DM's error code, or 0 if the error has none.
    pub error_code: i32,
}

/// A list with its length.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ListOf{T}")]
pub(super) struct List<T> {
    /// Length of `data`.
    pub total: usize,
    /// All items. There is no pagination.
    pub data: Vec<T>,
}

impl<T> From<Vec<T>> for List<T> {
    fn from(data: Vec<T>) -> Self {
        Self { total: data.len(), data }
    }
}

/// The TLS certificates for a connection, in PEM format. Responses never contain them. An empty value means
/// none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub(super) struct Security {
    /// The CA certificate that verifies the server.
    pub ssl_ca_content: String,
    /// The client certificate.
    pub ssl_cert_content: String,
    /// The private key of the client certificate.
    pub ssl_key_content: String,
    /// The names that are allowed in the server's certificate. If omitted, any name is allowed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cert_allowed_cn: Option<Vec<String>>,
}
