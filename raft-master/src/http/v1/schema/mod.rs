//! The types of the HTTP API, with DM's names. The OpenAPI document is made from them.

mod cluster;
mod source;
mod status;
mod task;
mod template;

pub use cluster::*;
pub use source::*;
pub use status::*;
pub use task::*;
pub use template::*;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Shown in place of a secret. Sent back, it means the stored secret.
pub const HIDDEN: &str = "******";

/// Any error.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ErrorWithMessage {
    /// What is wrong, and what to do.
    pub error_msg: String,
    /// DM's number of the error; 0 where it has none.
    pub error_code: i32,
}

/// A list with its length.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ListOf{T}")]
pub struct List<T> {
    /// Length of `data`.
    pub total: usize,
    /// All of it; nothing is paged.
    pub data: Vec<T>,
}

impl<T> From<Vec<T>> for List<T> {
    fn from(data: Vec<T>) -> Self {
        Self { total: data.len(), data }
    }
}

/// Certificates for a connection, as PEM text. They are never given back. Empty: none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Security {
    /// Who may have signed the server's certificate.
    pub ssl_ca_content: String,
    /// Our certificate.
    pub ssl_cert_content: String,
    /// Its key.
    pub ssl_key_content: String,
    /// Names that the server's certificate may have; none: any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cert_allowed_cn: Option<Vec<String>>,
}
