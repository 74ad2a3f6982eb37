//! One call of a client, with what travels beside its message.
use std::collections::BTreeMap;

use dm_net::Caller;
use dm_proto::metadata::{
    ADOPT_META, CLUSTER, FORGET_META, HOPS, INCARNATION, REPEATED, REQUEST_ID, WITH_PASSWORDS,
};
use tonic::{Request, metadata::MetadataMap};

/// Metadata that a master forwards with a call.
const FORWARDED: [&str; 7] =
    [INCARNATION, CLUSTER, ADOPT_META, FORGET_META, REPEATED, REQUEST_ID, WITH_PASSWORDS];
/// A client's request id may not be longer.
const MAX_ID_BYTES: usize = 64;

/// A call as a handler sees it. The default is no call: the leader acts by itself.
#[derive(Clone, Debug, Default)]
pub struct Call {
    metadata: BTreeMap<&'static str, String>,
    /// Masters that have forwarded it so far.
    pub hops: u32,
    /// The client, also when a master has forwarded the call.
    pub caller: Caller,
}

impl Call {
    /// A call that has come in. It gets a request id if the client has given none.
    pub fn new(metadata: &MetadataMap, caller: Caller) -> Self {
        let text = |key: &str| metadata.get(key).and_then(|v| v.to_str().ok()).map(str::to_owned);
        let mut kept: BTreeMap<_, _> =
            FORWARDED.iter().filter_map(|key| text(key).map(|value| (*key, value))).collect();
        if kept.get(REQUEST_ID).is_none_or(|id| id.is_empty() || id.len() > MAX_ID_BYTES) {
            kept.insert(REQUEST_ID, format!("{:032x}", rand::random::<u128>()));
        }
        Self { metadata: kept, hops: text(HOPS).and_then(|h| h.parse().ok()).unwrap_or(0), caller }
    }

    /// The request id: what the call changes under one id, it changes once. Empty for no call.
    pub fn id(&self) -> &str {
        self.text(REQUEST_ID).unwrap_or_default()
    }

    /// The value of a metadata key.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.metadata.get(key).map(String::as_str)
    }

    /// Whether a metadata key says `true`.
    pub fn flag(&self, key: &str) -> bool {
        self.text(key) == Some("true")
    }

    /// Whether an earlier attempt of this call may have been carried out.
    pub fn is_repeated(&self) -> bool {
        self.metadata.contains_key(REPEATED)
    }

    /// An attempt of this call may have been carried out.
    pub fn mark_repeated(&mut self) {
        self.metadata.insert(REPEATED, "true".into());
    }

    /// The request for another master.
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
