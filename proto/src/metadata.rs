//! The gRPC metadata keys for values that DM's messages have no fields for.

/// The incarnation of a registering worker process, in decimal.
pub const INCARNATION: &str = "raftdm-incarnation";
/// The ID of the cluster that a registering worker belongs to. A new worker omits it.
pub const CLUSTER: &str = "raftdm-cluster";
/// `true` allows `start-task` to adopt meta rows that another cluster wrote.
pub const ADOPT_META: &str = "raftdm-adopt-meta";
/// `true` in `stop-task` makes the next start of the task delete its meta rows on the target.
pub const FORGET_META: &str = "raftdm-forget-meta";
/// `true` makes `config export` include plaintext passwords if the masters have no key to encrypt them.
pub const WITH_PASSWORDS: &str = "raftdm-with-passwords";
/// The ID that makes a request idempotent across retries. The first master generates it if the client has
/// not.
pub const REQUEST_ID: &str = "raftdm-request";
/// `true` marks a retry whose earlier attempt may have taken effect.
pub const REPEATED: &str = "raftdm-repeated";
/// The cluster of the master that has forwarded the request. A master of another cluster rejects it.
pub const FORWARDING_CLUSTER: &str = "raftdm-forwarding-cluster";
/// Number of masters that have forwarded the request.
pub const HOPS: &str = "raftdm-hops";
/// Name of the caller for whom a master forwards the request.
pub const CALLER: &str = "raftdm-caller";
/// Role of that caller.
pub const CALLER_ROLE: &str = "raftdm-role";
/// The host names of that caller, separated by commas, if it has a worker-only certificate.
pub const CALLER_WORKER_HOSTS: &str = "raftdm-worker-hosts";
/// The keys of that caller and of each master through which the request has come, separated by commas.
pub const CALLER_KEYS: &str = "raftdm-caller-keys";
/// The request ID of the operator's command for which a worker runs a check. The check may try a refused password again.
pub const COMMAND: &str = "raftdm-command";
/// `true` if the operator has given the passwords with that command.
pub const SUPPLIES_PASSWORD: &str = "raftdm-supplies-password";
/// The age of the oldest report in a `query-status` response, in milliseconds.
pub const OLDEST_REPORT_MS: &str = "raftdm-oldest-report-ms";
