//! Switches for tests. Only builds with the feature `test-switches` contain this module.
//!
//! `RAFT_DM_BROKEN=no_epoch,no_kill,...` disables guarantees of the target protocol ([`dm_target::Broken`]),
//! to show that the checkers detect the faults. `RAFT_DM_HOLD_DIR=DIR` blocks the process at the failpoints
//! that the files `DIR/WORKER/FAILPOINT` enable; see [`dm_failpoints::arm_from_directory`].
use std::{
    path::PathBuf,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use anyhow::{anyhow, bail};
use dm_failpoints::{Failpoint, hold_task, take_fault};
use dm_schema::{BrokenTokens, RowWriter};
use dm_target::Broken;

use crate::transaction::SpooledRows;

static BROKEN: OnceLock<Broken> = OnceLock::new();
static TOKENS: OnceLock<BrokenTokens> = OnceLock::new();
static RESET_UNSEEN: AtomicBool = AtomicBool::new(false);
static WINDOWS_IGNORED: AtomicBool = AtomicBool::new(false);
static TINY_ROUNDS: AtomicBool = AtomicBool::new(false);
static SWITCH_UNCONFIRMED: AtomicBool = AtomicBool::new(false);
static PARTIAL_REPLAYED: AtomicBool = AtomicBool::new(false);

/// Enables the test switches that the environment names. An unknown switch is an error, because a misspelt
/// switch would make a test meaningless.
pub fn install(worker: &str) -> anyhow::Result<()> {
    let broken = parse_switches(&std::env::var("RAFT_DM_BROKEN").unwrap_or_default())?;
    let dir = std::env::var_os("RAFT_DM_HOLD_DIR").map(|dir| PathBuf::from(dir).join(worker));
    tracing::warn!(?broken, hold_dir = ?dir, "this build has test switches and must not be used for data");
    let _ = BROKEN.set(broken);
    let Some(dir) = dir else { return Ok(()) };
    dm_failpoints::arm_from_directory(&dir).map_err(|error| anyhow!(error))
}

/// Returns whether a binlog event is lost on its way. The fault `drop_events` loses those of one transaction.
pub(crate) fn drops_event(event: &[u8]) -> bool {
    use dm_binlog::{EventHeader, type_code};
    static IS_DROPPING: AtomicBool = AtomicBool::new(false);

    let Ok(header) = EventHeader::parse(event) else { return false };
    match header.type_code {
        type_code::GTID | type_code::ANONYMOUS_GTID | type_code::MARIA_GTID if take_fault("drop_events") => {
            IS_DROPPING.store(true, Ordering::Relaxed);
            true
        }
        type_code::XID => IS_DROPPING.swap(false, Ordering::Relaxed),
        _ => IS_DROPPING.load(Ordering::Relaxed),
    }
}

/// Returns the row events that the stream applies for one event. The faults `lose_rows`, `repeat_rows` and `change_value`
/// imitate bugs that no other check notices. The last one turns the text "right" into "wrong".
pub fn sabotage_rows(mut rows: SpooledRows) -> Vec<SpooledRows> {
    if take_fault("lose_rows") {
        return Vec::new();
    }
    if take_fault("repeat_rows") {
        let copy = SpooledRows { table: rows.table.clone(), event: rows.event.clone(), ..rows };
        return vec![copy, rows];
    }
    if take_fault("change_value")
        && let Some(at) = rows.event.windows(5).position(|bytes| bytes == b"right")
    {
        rows.event = [&rows.event[..at], b"wrong", &rows.event[at + 5..]].concat().into();
    }
    vec![rows]
}

/// Returns the time that `RAFT_DM_REST_MS` sets for every rest of the background verification.
pub fn background_rest() -> Option<std::time::Duration> {
    std::env::var("RAFT_DM_REST_MS").ok()?.parse().ok().map(std::time::Duration::from_millis)
}

/// Returns the guarantees of the target protocol that `RAFT_DM_BROKEN` disables.
pub fn disabled_guarantees() -> Broken {
    BROKEN.get().copied().unwrap_or_default()
}

/// Returns whether a test switch disables the detection of a source that was reset or restored.
pub(crate) fn ignores_source_reset() -> bool {
    RESET_UNSEEN.load(Ordering::Relaxed)
}

/// Lets rows change after a round has opened its snapshots, if a test asks for that. Returns whether it has waited.
pub async fn widen_window(readers: usize) -> bool {
    let widens = (uses_tiny_rounds() && readers > 1) || dm_failpoints::is_armed(Failpoint::LoadWindow);
    if widens {
        hold_task(Failpoint::LoadWindow).await;
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    widens
}

/// Returns whether a test switch makes each round of a load copy only a few rows, after a long window.
pub fn uses_tiny_rounds() -> bool {
    TINY_ROUNDS.load(Ordering::Relaxed)
}

/// Returns whether a test switch makes a diff or a load assume that no rows change while it opens its snapshots.
pub fn ignores_windows() -> bool {
    WINDOWS_IGNORED.load(Ordering::Relaxed)
}

/// Returns whether a test switch makes a cutover trust its checklist, without confirming roles and checkpoints.
pub fn skips_switch_confirmation() -> bool {
    SWITCH_UNCONFIRMED.load(Ordering::Relaxed)
}

/// Injects the enabled faults into a row writer: different conflict tokens for equal keys, and replay of
/// partial row images.
pub(crate) fn inject_writer_faults(writer: &mut RowWriter) {
    if let Some(broken) = TOKENS.get() {
        writer.break_tokens(*broken);
    }
    if PARTIAL_REPLAYED.load(Ordering::Relaxed) {
        writer.replay_partial_images();
    }
}

/// Parses a comma-separated list of switches. Returns the switches of the target protocol, and enables the
/// others directly.
fn parse_switches(names: &str) -> anyhow::Result<Broken> {
    let mut broken = Broken::default();
    for name in names.split(',').map(str::trim).filter(|n| !n.is_empty()) {
        let switch = match name {
            "reset_unseen" => {
                RESET_UNSEEN.store(true, Ordering::Relaxed);
                continue;
            }
            "windows_ignored" => {
                WINDOWS_IGNORED.store(true, Ordering::Relaxed);
                continue;
            }
            "tiny_rounds" => {
                TINY_ROUNDS.store(true, Ordering::Relaxed);
                continue;
            }
            "switch_unconfirmed" => {
                SWITCH_UNCONFIRMED.store(true, Ordering::Relaxed);
                continue;
            }
            "partial_replayed" => {
                PARTIAL_REPLAYED.store(true, Ordering::Relaxed);
                continue;
            }
            "tokens_primary_only" | "tokens_bytes" => {
                let bytes = name == "tokens_bytes";
                let _ = TOKENS.set(if bytes { BrokenTokens::Bytes } else { BrokenTokens::PrimaryOnly });
                continue;
            }
            "no_epoch" => &mut broken.no_epoch,
            "no_seq" => &mut broken.no_seq,
            "no_other_lanes" => &mut broken.no_other_lanes,
            "done_forgotten" => &mut broken.done_forgotten,
            "no_kill" => &mut broken.no_kill,
            "no_ddl_kill" => &mut broken.no_ddl_kill,
            "no_ddl_wait" => &mut broken.no_ddl_wait,
            "unfenced_build" => &mut broken.unfenced_build,
            "reads_in_transaction" => &mut broken.reads_in_transaction,
            "ddl_overtakes" => &mut broken.ddl_overtakes,
            "position_first" => &mut broken.position_first,
            "ddl_missing" => &mut broken.ddl_missing,
            "no_intent" => &mut broken.no_intent,
            "roster_ignored" => &mut broken.roster_ignored,
            "begin_swallowed" => &mut broken.begin_swallowed,
            "reused_after_error" => &mut broken.reused_after_error,
            other => bail!("RAFT_DM_BROKEN names an unknown switch: {other}"),
        };
        *switch = true;
    }
    Ok(broken)
}
