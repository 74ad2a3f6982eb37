//! gRPC metadata that the programs send beside DM's messages, which have no fields for it.

/// Incarnation of a worker process that registers; decimal.
pub const INCARNATION: &str = "raftdm-incarnation";
/// Cluster that a registering worker obeys; a new worker has none.
pub const CLUSTER: &str = "raftdm-cluster";
/// `true` in a start-task: it may take over meta rows that another cluster wrote.
pub const ADOPT_META: &str = "raftdm-adopt-meta";
/// `true` in a stop-task: the next start of the task removes its meta rows at the target.
pub const FORGET_META: &str = "raftdm-forget-meta";
/// `true` in a request for all files: passwords are in them also where the masters have no key to encrypt them with.
pub const WITH_PASSWORDS: &str = "raftdm-with-passwords";
/// Id of a request. It stays the same when the request is sent again, and what the request changes, it changes once. The first master
/// makes one where the client has not.
pub const REQUEST_ID: &str = "raftdm-request";
/// `true` in a request that was sent before and may have been carried out, without an answer.
pub const REPEATED: &str = "raftdm-repeated";
/// Number of masters that have forwarded the request.
pub const HOPS: &str = "raftdm-hops";
/// Name of the caller for whom a master forwards the request.
pub const CALLER: &str = "raftdm-caller";
/// Role of that caller.
pub const CALLER_ROLE: &str = "raftdm-role";
/// In the answer to a query-status: age in milliseconds of the oldest report in it.
pub const OLDEST_REPORT_MS: &str = "raftdm-oldest-report-ms";
