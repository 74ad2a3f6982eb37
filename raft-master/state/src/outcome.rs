//! Constructors for commands and their outcomes.
use dm_proto::raft;
use raft::{Command, Outcome, command::Body};

/// The error codes with which a command can be rejected.
pub mod code {
    /// A worker with this name exists.
    pub const WORKER_EXISTS: i32 = 46003;
    /// No such worker.
    pub const WORKER_NOT_EXIST: i32 = 46004;
    /// The worker is online.
    pub const WORKER_ONLINE: i32 = 46005;
    /// The current state does not allow this change, or a compare-and-swap failed.
    pub const INVALID_TRANSITION: i32 = 46006;
    /// A source with this id exists.
    pub const SOURCE_EXISTS: i32 = 46007;
    /// No such source.
    pub const SOURCE_NOT_EXIST: i32 = 46008;
    /// The source still has tasks.
    pub const SOURCE_HAS_TASKS: i32 = 46010;
    /// The subtask exists.
    pub const SUBTASK_EXISTS: i32 = 46014;
    /// The stage cannot be set.
    pub const STAGE_INVALID: i32 = 46015;
    /// No such task, or not on these sources.
    pub const TASK_NOT_EXIST: i32 = 46018;
    /// The operation is unknown or has invalid arguments.
    pub const OPERATION_INVALID: i32 = 38041;
    /// The cluster was initialised with another id.
    pub const FOREIGN_CLUSTER: i32 = 38038;
    /// The worker cannot read a checkpoint of the source.
    pub const WORKER_TOO_OLD: i32 = 51091;
    /// Another diff of the task is running.
    pub const DIFF_REJECTED: i32 = 51111;
    /// The cutover's stage does not allow the command.
    pub const CUTOVER_REJECTED: i32 = 51121;
    /// The task is being switched, or has been switched.
    pub const TASK_SWITCHED: i32 = 51124;
    /// The revocation would lock its caller out, or exceed the limit.
    pub const REVOCATION_REFUSED: i32 = 51201;
    /// A switch or a restore delays the change of a password.
    pub const PASSWORD_CHANGE_TOO_EARLY: i32 = 51232;
}

/// Creates a command with the proposer's time, in milliseconds since the Unix epoch.
pub fn command(proposed_at_ms: u64, body: Body) -> Command {
    Command { proposed_at_ms, body: Some(body), ..Command::default() }
}

/// Returns the outcome of a successful command. `epoch` is the binding's epoch for `Bind`, and 0 otherwise.
pub fn done(changed: bool, epoch: u64) -> Outcome {
    Outcome { result: Some(raft::outcome::Result::Done(raft::Done { changed, epoch })) }
}

/// Returns the outcome of a rejected command. The audit log stores `message`, so all releases must produce
/// the same text.
pub fn refused(code: i32, message: impl Into<String>) -> Outcome {
    Outcome { result: Some(raft::outcome::Result::Refused(raft::Refused { code, message: message.into() })) }
}
