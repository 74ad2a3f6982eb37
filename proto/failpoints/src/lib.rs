#![cfg_attr(doc, doc = include_str!("../README.md"))]

#[cfg(feature = "failpoints")]
mod armed;
mod safeguard;

#[cfg(feature = "failpoints")]
pub use armed::{arm_from_directory, is_armed, take_fault};
pub use safeguard::Safeguard;

/// Generates the enum and its names from one list.
macro_rules! failpoints {
    ($( $(#[$doc:meta])* $variant:ident = $name:literal, )*) => {
        /// A point in the code at which a test can hold the process.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Failpoint { $( $(#[$doc])* $variant, )* }

        impl Failpoint {
            /// All failpoints.
            pub const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// Returns the full name, `COMPONENT::NAME`.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name),* }
            }
        }
    };
}

failpoints! {
    // A worker's file with the authority of its leader.
    /// A newer authority (term, revision) is about to be written.
    BeforeAuthority = "worker::before_authority",
    /// The authority is on disk, but the worker has not acted on it.
    AfterAuthority = "worker::after_authority",

    // A relay log.
    /// Events are about to be written to the relay log file.
    BeforeRelay = "worker::before_relay",
    /// The events are written but not flushed.
    HalfRelay = "worker::half_relay",
    /// The events are durable, but readers have not been notified.
    AfterRelay = "worker::after_relay",

    // The meta tables of a task on the target.
    /// The meta tables are about to be created.
    BeforeMeta = "target::before_meta",
    /// The meta tables exist, but the leader has not been notified.
    AfterMeta = "target::after_meta",
    /// `--remove-meta`: everything is about to be removed in one transaction.
    BeforeRemove = "target::before_remove",
    /// The removal is committed, but the leader has not been notified.
    AfterRemove = "target::after_remove",

    // Takeover.
    /// The connections of the previous owner are about to be killed.
    BeforeKill = "target::before_kill",
    /// All lane rows carry the new epoch and attempt, in a transaction that is not committed.
    BeforeTakeOver = "target::before_take_over",
    /// The takeover is committed.
    AfterTakeOver = "target::after_take_over",
    /// Rows for additional lanes are about to be inserted.
    BeforeLaneRows = "target::before_lane_rows",
    /// The lane rows are inserted.
    AfterLaneRows = "target::after_lane_rows",

    // Load.
    /// The plan of a load is about to be stored.
    BeforePlan = "target::before_plan",
    /// An earlier plan is removed, and the new one is not marked as complete.
    HalfPlan = "target::half_plan",
    /// The load plan is stored.
    AfterPlan = "target::after_plan",
    /// The chunks into which the load has split a table are stored.
    AfterSplit = "target::after_split",
    /// Rows of a chunk are about to be sent.
    BeforeChunk = "target::before_chunk",
    /// The rows are committed, together with the chunk's record.
    AfterChunk = "target::after_chunk",
    /// The start position of the main stream is about to be sent, with the end of the load.
    BeforeBegin = "target::before_begin",
    /// The start position is committed.
    AfterBegin = "target::after_begin",

    // Lanes.
    /// A request is built but not sent.
    BeforeSend = "target::before_send",
    /// The target has acknowledged the request, but the sync unit has not been notified.
    AfterSend = "target::after_send",
    /// One part of a large transaction is built and not sent.
    BeforePart = "target::before_part",
    /// The target has acknowledged the part.
    AfterPart = "target::after_part",
    /// The independent statements of a batch have run, and their transaction is open.
    AfterEarlyStatements = "target::after_early_statements",
    /// The executed set is about to be merged into the checkpoint, with the table definitions, the source
    /// fingerprint and the DM-format checkpoint.
    BeforeCheckpoint = "target::before_checkpoint",
    /// The checkpoint is written.
    AfterCheckpoint = "target::after_checkpoint",

    // DDL.
    /// The request that records the DDL intent is built but not sent.
    BeforeIntent = "target::before_intent",
    /// The intent is committed.
    AfterIntent = "target::after_intent",
    /// The statement is about to be sent.
    BeforeDdl = "target::before_ddl",
    /// The statement has run, but its completion is not recorded.
    AfterStatement = "target::after_statement",
    /// The completion record is committed.
    AfterDone = "target::after_done",
    /// A transaction that the operator skips is about to be added to the executed set.
    BeforeSkip = "target::before_skip",
    /// The skipped transaction is in the executed set.
    AfterSkip = "target::after_skip",
    /// The intent of a statement with an unknown outcome is about to be removed, because the statement is
    /// read again or the operator has replaced it.
    BeforeForget = "target::before_forget",
    /// The intent is removed.
    AfterForget = "target::after_forget",

    // A master's log.
    /// Entries are received but not written.
    BeforeAppend = "master::before_append",
    /// The entries are written but not flushed.
    BeforeFlush = "master::before_flush",
    /// The entries are durable, but not recorded in the sentinel file.
    AfterFlush = "master::after_flush",
    /// The sentinel file records the entries, but Raft has not been notified.
    AfterAppend = "master::after_append",
    /// The commit index is about to be written.
    BeforeCommitted = "master::before_committed",
    /// The commit index is written, but not flushed yet.
    AfterCommitted = "master::after_committed",
    /// Entries that a new leader does not have are about to be removed.
    BeforeTruncate = "master::before_truncate",
    /// The sentinel file no longer counts the entries, but they still exist.
    HalfTruncate = "master::half_truncate",
    /// The next batch of entries is about to be removed.
    PartTruncate = "master::part_truncate",
    /// The truncation is durable.
    AfterTruncate = "master::after_truncate",
    /// Entries that a snapshot covers are about to be removed.
    BeforePurge = "master::before_purge",
    /// The start of the log has moved past the entries, but they still exist.
    HalfPurge = "master::half_purge",
    /// The next batch of entries is about to be removed.
    PartPurge = "master::part_purge",
    /// The purged entries are removed.
    AfterPurge = "master::after_purge",

    // A master's vote.
    /// A vote is about to be written.
    BeforeVote = "master::before_vote",
    /// The vote is durable in the log store, but not in the sentinel file.
    HalfVote = "master::half_vote",
    /// The vote is stored in both places, but the candidate has no response yet.
    AfterVote = "master::after_vote",

    // A master's state.
    /// A committed entry is about to be applied (in memory).
    BeforeApply = "master::before_apply",
    /// The entry is applied, but the proposer has no response yet.
    AfterApply = "master::after_apply",
    /// A snapshot is about to be written, the member's own or the leader's.
    BeforeSnapshot = "master::before_snapshot",
    /// The snapshot is written, but older snapshots are not removed.
    AfterSnapshot = "master::after_snapshot",
    /// A snapshot has been received from the leader.
    BeforeInstall = "master::before_install",
    /// The leader's snapshot is installed in memory but not written.
    HalfInstall = "master::half_install",
    /// The leader's snapshot is written.
    AfterInstall = "master::after_install",

    // A master's data directory.
    /// A new version of a small file (`member.json`, a snapshot) is written but has not replaced the old one.
    BeforeRename = "master::before_rename",
    /// `member.json` is about to be written.
    BeforeMemberFile = "master::before_member_file",
    /// `member.json` is written.
    AfterMemberFile = "master::after_member_file",
    /// A new data directory is complete but not marked as ready.
    HalfMade = "master::half_made",

    // The load.
    /// A lock that blocks writes on the source has been granted.
    WriteLock = "task::write_lock",
    /// The last `CREATE TABLE` statements of a load are queued, but not sent.
    LoadCreation = "task::load_creation",
    /// A round's snapshots are open, and its window is not closed yet.
    LoadWindow = "task::load_window",
    /// A round's snapshots are open, but hold no metadata locks yet.
    LoadSnapshots = "task::load_snapshots",
    /// A round has copied its tables, and their deferred changes are about to be applied.
    LoadDeferred = "task::load_deferred",

    // The diff and healing.
    /// One of a diff's two snapshots is open.
    DiffBetweenSnapshots = "task::diff_between_snapshots",
    /// Rows are about to be repaired.
    HealingRepair = "task::healing_repair",
    /// The source's definitions of the tables to rebuild are about to be read.
    RebuildDefinitions = "task::rebuild_definitions",
    /// The tables are created again, but the ledger does not record that yet.
    RebuildCreated = "task::rebuild_created",

    // A cutover, in the order of its steps.
    /// The way back is prepared.
    CutoverReversePrepared = "task::cutover_reverse_prepared",
    /// The switch is prepared, and has closed neither side.
    CutoverPrepared = "task::cutover_prepared",
    /// The new side is closed for writes.
    CutoverNewSideClosed = "task::cutover_new_side_closed",
    /// The old side is about to be closed.
    CutoverBeforeClose = "task::cutover_before_close",
    /// The old side is closed.
    CutoverClosed = "task::cutover_closed",
    /// The stream has applied the last write.
    CutoverDrained = "task::cutover_drained",
    /// The stream is sealed.
    CutoverSealed = "task::cutover_sealed",
    /// An aborted switch is about to reopen the old side.
    CutoverBeforeReopen = "task::cutover_before_reopen",
    /// The old side is open again.
    CutoverReopened = "task::cutover_reopened",
    /// The new side is about to be opened.
    CutoverBeforeOpen = "task::cutover_before_open",
    /// The new side is open.
    CutoverOpened = "task::cutover_opened",
    /// The switch has cleaned up.
    CutoverCleanedUp = "task::cutover_cleaned_up",
}

impl Failpoint {
    /// Returns the component: `master`, or one of `worker`, `target` and `task`, which are in a worker process.
    pub fn component(self) -> &'static str {
        self.name().split_once("::").map_or("", |(component, _)| component)
    }

    /// Returns the name without the component, which is also the name of the file that arms the failpoint.
    pub fn short_name(self) -> &'static str {
        self.name().split_once("::").map_or(self.name(), |(_, place)| place)
    }
}

/// Blocks the thread if a test has armed the failpoint. Does nothing without the `failpoints` feature.
#[inline]
pub fn hold(at: Failpoint) {
    fail::fail_point!(at.name());
    let _ = at;
}

/// Suspends the calling task while a test has armed the failpoint, whose component must be `task`. Does nothing without the
/// `failpoints` feature.
pub async fn hold_task(at: Failpoint) {
    #[cfg(feature = "failpoints")]
    armed::suspend_if_armed(at).await;
    let _ = at;
}
