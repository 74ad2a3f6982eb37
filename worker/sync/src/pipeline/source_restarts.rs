//! Outdates all tables after a restart of the source, unless its binlog shows a clean shutdown.
//!
//! The server's current settings cannot show that a crash was harmless. They may have been different before the crash,
//! and no setting protects a non-transactional table.
use dm_binlog::{BinlogPosition, EventHeader, FormatDescription};
use dm_table_state::Shutdown;
use dm_worker_core::{context::SubtaskContext, verification};
use dm_worker_db::{
    failure::Failure,
    source::{FileEnd, SourceFingerprint},
};
use tracing::warn;

use super::Pipeline;

/// The source's runs, as far as a stream has seen them. A run lasts from a start of the server to its shutdown or crash.
pub(super) struct SourceRuns {
    /// The Unix time at which the current run began.
    pub current_start: Option<u32>,
    /// How the run would have ended if the next event began another one.
    pub end_so_far: Shutdown,
    has_reached_current_run: bool,
    /// A position in this server's binlog that an earlier stream has passed.
    passed_position: Option<BinlogPosition>,
}

impl SourceRuns {
    pub(super) fn new(context: &SubtaskContext, fingerprint: Option<&SourceFingerprint>) -> Self {
        let own = fingerprint.filter(|fingerprint| context.identity.has_binlog_of(&fingerprint.server));
        let passed_position = own.map(|SourceFingerprint { file, applied, .. }| {
            BinlogPosition::new(file, applied.as_ref().map_or(4, |applied| applied.end))
        });
        Self {
            current_start: None,
            end_so_far: Shutdown::Unknown,
            has_reached_current_run: false,
            passed_position,
        }
    }
}

impl Pipeline<'_> {
    /// Records a start of the source in the ledger, if a binlog file's first event shows one.
    pub(super) async fn check_for_source_restart(
        &mut self,
        header: &EventHeader,
        format: &FormatDescription,
    ) -> Result<(), Failure> {
        let file = self.assembler.position().file.clone();
        let runs = &mut self.source_runs;
        let previous_end = std::mem::replace(&mut runs.end_so_far, Shutdown::Crash(file.clone()));
        let is_startup = format.created != 0 && header.next_position().is_some();
        if (runs.has_reached_current_run && !is_startup) || !self.reads_own_file {
            return Ok(());
        }

        // The source erases `created` for some clients, so the time of the file has to identify the current run.
        let current_start = runs.current_start.filter(|started_at| header.timestamp >= *started_at);
        let started_at = match current_start {
            Some(started_at) => started_at,
            None if is_startup => format.created,
            None => return Ok(()),
        };
        runs.has_reached_current_run = current_start.is_some();

        let previous_end = match previous_end {
            // A missing stop event proves a crash only if this file begins with a startup. Otherwise this can be an
            // ordinary rotation, or the file in which a stream reconnects.
            Shutdown::Crash(_) if !is_startup => Shutdown::Unknown,
            Shutdown::Unknown => self.read_previous_end(&file).await,
            end => end,
        };
        if let Shutdown::Crash(file) = &previous_end {
            warn!(%file, "the source has crashed; its binlog may not match its tables");
        }

        // Store the risk before the checkpoint can pass this file.
        verification::update_and_save(self.context, |ledger| {
            ledger.record_source_start(started_at, current_start.is_some(), previous_end);
        })
        .await
    }

    /// Asks the source how its previous run has ended. A stream that is requested by GTID omits the files that have only
    /// applied transactions, and with them the shutdown.
    async fn read_previous_end(&mut self, next_file: &str) -> Shutdown {
        let Some(from) = self.source_runs.passed_position.as_ref().filter(|from| from.file != next_file)
        else {
            return Shutdown::Unknown;
        };
        let ends = match self.state.tables_mut().source_catalog().file_ends(from, next_file).await {
            Ok(ends) => ends,
            Err(failure) => {
                warn!(%failure, "cannot tell whether the source was shut down cleanly");
                return Shutdown::Unknown;
            }
        };

        let last_file_with =
            |wanted| ends.iter().rfind(|(_, end)| *end == wanted).map(|(file, _)| file.clone());
        if let Some(file) = last_file_with(FileEnd::Abrupt) {
            Shutdown::Crash(file)
        } else if last_file_with(FileEnd::Unknown).is_none() && last_file_with(FileEnd::Stop).is_some() {
            Shutdown::Clean
        } else {
            Shutdown::Unknown
        }
    }
}
