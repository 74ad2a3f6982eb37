//! The cutover of a task.
use dm_proto::cutover::MAX_TIMEOUT;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorWithMessage;

/// The options of a switch. Unknown fields are rejected, because a misspelt option could lock out an administrator
/// or lose the way back.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SwitchRequest {
    /// Replicate from the new side to the old side afterwards. A switch back always does.
    pub reverse: Option<bool>,
    /// The accounts that are never locked, as `user` or `user@host`.
    pub admins: Option<Vec<String>>,
    pub stop_writes: Option<StopWrites>,
    /// Limits the wait for a low lag, and then the pause of writes. If omitted or 0, the limit is 30 s.
    #[schemars(range(max = MAX_TIMEOUT.as_secs() * 1000))]
    pub timeout_ms: Option<u64>,
    /// The `plan_digest` of a check. The switch closes nothing if `open_sql` has changed since that check.
    pub plan_digest: Option<String>,
    /// The blockers that only warn, by the names that the checklist gives for `--allow`.
    pub allow: Option<Vec<String>>,
    /// Only for a switch back: reopen the sources without the target, and lose what was not replicated.
    pub force: Option<bool>,
}

/// How writes are stopped. The default is `accounts`. With `hook` and `manual`, the closing is unproven. The hook is
/// configured only on the workers.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StopWrites {
    Accounts,
    Databases,
    Hook,
    Manual,
}

/// A request to end a cutover.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct FinishCutoverRequest {
    /// End the cutover without connecting to any database.
    pub force: Option<bool>,
    /// `foreign-writes` ends the cutover although the idle side has received writes.
    pub allow: Option<Vec<String>>,
}

/// An operation that continues in the background.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct AcceptedCutover {
    /// The id of the switch.
    pub id: u64,
    /// Whether the same operation had already been requested.
    pub attached: bool,
}

/// The checklist of a switch, and what the switch would change.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CutoverPlan {
    /// Whether the checklist has no blocker.
    pub ready: bool,
    pub checks: Vec<CutoverCheck>,
    pub servers: Vec<CutoverServer>,
    pub plan_digest: String,
}

/// One line of the checklist. Several lines can have the same name.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CutoverCheck {
    pub name: String,
    pub state: CutoverCheckState,
    pub message: String,
    pub advice: String,
    /// The SQL that the advice refers to, without semicolons.
    pub statements: Vec<String>,
}

/// The result of a check. Only a blocker prevents the switch.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum CutoverCheckState {
    Passed,
    Warning,
    Blocker,
}

/// A database server, and what the switch changes there.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CutoverServer {
    /// Empty for the task's target.
    pub source_name: String,
    pub address: String,
    /// Whether the switch closes this server.
    pub old_side: bool,
    /// The accounts to lock on the old side, or to unlock on the new side.
    pub accounts: Vec<String>,
    /// The statements that open this server by hand, without semicolons.
    pub open_sql: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<CutoverPosition>,
}

/// A position in a server's binlog.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CutoverPosition {
    pub file: String,
    pub pos: u64,
    pub gtid: String,
}

/// The side of a task on which the application's writes belong.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum CutoverSide {
    Source,
    Target,
    /// The masters were restored, and the marks on the servers do not show the side.
    Unknown,
}

/// The running or the last switch of a task.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Cutover {
    /// The id of the switch, or 0 if the task has had none.
    pub id: u64,
    /// `none`, `preparing`, `closing`, `draining`, `sealing`, `opening`, `reversing`, `switched`, `undoing`,
    /// `undone`, `finishing` or `finished`.
    pub stage: String,
    /// Whether the stage lasts until the next operation.
    pub settled: bool,
    pub in_charge: CutoverSide,
    /// Whether the switch leads from the target to the sources.
    pub back: bool,
    pub stop_writes: StopWrites,
    pub servers: Vec<CutoverServer>,
    pub timeline: Vec<CutoverEvent>,
    /// For how long no side accepted writes. Absent until a side does again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<u64>,
    /// Why the switch is undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<ErrorWithMessage>,
    /// Why the current stage does not advance. The cluster keeps retrying.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorWithMessage>,
    pub reverse_tasks: Vec<String>,
    pub foreign_writes: Vec<ForeignWrite>,
    /// The marks on the servers, if the masters were restored and these do not confirm the switch. They decide `in_charge`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marks: Vec<String>,
    /// With `marks`: the steps for the operator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub procedure: Vec<String>,
}

/// An entry of the timeline.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct CutoverEvent {
    /// Unix time in milliseconds.
    pub at_ms: u64,
    /// The stage after the event.
    pub stage: String,
    pub text: String,
}

/// A write on the idle side that did not come from replication.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ForeignWrite {
    /// Unix time in milliseconds.
    pub found_at_ms: u64,
    pub address: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<CutoverPosition>,
    /// Empty if the binlog from `position` on could not be checked.
    pub tables: Vec<String>,
}
