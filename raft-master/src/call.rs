//! The caller and the metadata of one client call.
use std::collections::BTreeMap;

use dm_net::Caller;
use dm_proto::metadata::{
    ADOPT_META, CLUSTER, COMMAND, FORGET_META, HOPS, INCARNATION, REPEATED, REQUEST_ID, SUPPLIES_PASSWORD,
    WITH_PASSWORDS,
};
use tonic::{
    Request,
    metadata::{MetadataMap, MetadataValue},
};

/// Metadata that a master forwards with a call.
const FORWARDED_KEYS: [&str; 7] =
    [INCARNATION, CLUSTER, ADOPT_META, FORGET_META, REPEATED, REQUEST_ID, WITH_PASSWORDS];
/// A longer request ID from a client is replaced.
const MAX_ID_BYTES: usize = 64;

/// The caller and the metadata of a call. The default value stands for an action of the leader itself.
#[derive(Clone, Debug, Default)]
pub struct Call {
    metadata: BTreeMap<&'static str, String>,
    /// The number of masters that have forwarded the call.
    pub hops: u32,
    /// The original client, even if the call was forwarded.
    pub caller: Caller,
    /// Whether the request stores passwords that the operator has just given.
    pub supplies_password: bool,
}

impl Call {
    /// Reads the metadata of an incoming call. Generates a request ID if the client sent no valid one.
    pub fn new(metadata: &MetadataMap, caller: Caller) -> Self {
        let text = |key: &str| metadata.get(key).and_then(|v| v.to_str().ok()).map(str::to_owned);
        let mut kept: BTreeMap<_, _> =
            FORWARDED_KEYS.iter().filter_map(|key| text(key).map(|value| (*key, value))).collect();
        if kept.get(REQUEST_ID).is_none_or(|id| id.is_empty() || id.len() > MAX_ID_BYTES) {
            kept.insert(REQUEST_ID, format!("{:032x}", rand::random::<u128>()));
        }

        let hops = text(HOPS).and_then(|h| h.parse().ok()).unwrap_or(0);
        Self { metadata: kept, hops, caller, supplies_password: false }
    }

    /// Returns the request ID, which makes retries idempotent. It is empty for actions of the leader itself.
    pub fn id(&self) -> &str {
        self.metadata_value(REQUEST_ID).unwrap_or_default()
    }

    /// Returns the value of a metadata key. Only the keys in `FORWARDED_KEYS` are available.
    pub fn metadata_value(&self, key: &str) -> Option<&str> {
        self.metadata.get(key).map(String::as_str)
    }

    /// Returns true if the metadata key has the value `true`.
    pub fn flag(&self, key: &str) -> bool {
        self.metadata_value(key) == Some("true")
    }

    /// Returns true if an earlier attempt of this call may have taken effect.
    pub fn is_retry(&self) -> bool {
        self.metadata.contains_key(REPEATED)
    }

    /// Records that an attempt of this call may have taken effect.
    pub fn mark_retry(&mut self) {
        self.metadata.insert(REPEATED, "true".into());
    }

    /// Builds the request for a worker's check. It names the operator's command, for which the worker may try a refused
    /// password again.
    pub fn check_request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(Ok(id)) = self.metadata_value(REQUEST_ID).map(str::parse) {
            request.metadata_mut().insert(COMMAND, id);
        }
        if self.supplies_password {
            request.metadata_mut().insert(SUPPLIES_PASSWORD, MetadataValue::from_static("true"));
        }
        request
    }

    /// Builds the request that forwards this call to another master, with the caller and an incremented hop
    /// count.
    pub fn forward<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let hops = (HOPS, (self.hops + 1).to_string());
        let pairs = self.metadata.iter().map(|(key, value)| (*key, value.clone()));
        for (key, value) in pairs.chain([hops]).chain(self.caller.headers()) {
            if let Ok(value) = value.parse() {
                request.metadata_mut().insert(key, value);
            }
        }
        request
    }
}
