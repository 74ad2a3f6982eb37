//! The processes of the differential test.
use anyhow::Result;
use dm_proto::worker::{ProcessError, Stage, SubtaskReport};
use dm_tests::{DatabaseOptions, Pair};

use super::{oracle::Oracle, snapshot::Observer};
use crate::harness::{fixture::WorkerFixture, leader::Leader};

/// New York's rules for 2025, which is the year of the grammar's values. A new server has no named time zones.
const NAMED_ZONE: &str = "INSERT INTO mysql.time_zone VALUES (1, 'N'); \
    INSERT INTO mysql.time_zone_name VALUES ('America/New_York', 1); \
    INSERT INTO mysql.time_zone_transition_type VALUES (1, 0, -18000, 0, 'EST'), (1, 1, -14400, 1, 'EDT'); \
    INSERT INTO mysql.time_zone_transition VALUES (1, 1741503600, 1), (1, 1762063200, 0)";

/// Two servers and a worker, which many cases use in turn.
pub(super) struct Servers {
    pub fixture: WorkerFixture,
    pub leader: Leader,
    pub source: Observer,
    pub target: Observer,
    pub oracle: Oracle,
    /// The length of the worker's log that has been read.
    pub log_offset: u64,
    pub epoch: u64,
}

impl Servers {
    pub(super) async fn start(pair: Pair, gtid: bool) -> Result<Self> {
        let source = DatabaseOptions { gtid, ..DatabaseOptions::default() };
        let mut fixture = WorkerFixture::start_with(pair.0, source, pair.1).await?;
        fixture.load_first();
        fixture.worker().kill9()?;
        fixture.enable_failpoints = true;
        fixture.has_fast_passes = true;
        fixture.start_worker()?;
        let mut source = Observer::open(&fixture.source, pair.0.flavor()).await?;
        let mut target = Observer::open(&fixture.target, pair.0.flavor()).await?;
        source.run(NAMED_ZONE).await?;
        target.run(NAMED_ZONE).await?;
        let oracle = Oracle::new(pair, &mut target).await?;
        let leader = fixture.leader(1).await?;
        Ok(Self { fixture, leader, source, target, oracle, epoch: 0, log_offset: 0 })
    }

    pub(super) async fn restart_worker(&mut self) -> Result<()> {
        self.fixture.worker().kill9()?;
        self.fixture.start_worker()?;
        self.epoch += 1;
        self.leader = self.fixture.leader(self.epoch).await?;
        Ok(())
    }

    pub(super) fn has_load_ended(&self) -> bool {
        self.stop_error().is_some() || self.report().is_some_and(|report| report.unit == "Sync")
    }

    /// Returns the worker's latest report for the current case.
    pub(super) fn report(&self) -> Option<SubtaskReport> {
        let report = self.leader.reports.borrow();
        report.sources.iter().find(|source| source.epoch == self.epoch)?.subtasks.first().cloned()
    }

    pub(super) fn stop_error(&self) -> Option<ProcessError> {
        self.report().filter(|report| report.stage() == Stage::Paused)?.errors.into_iter().next()
    }
}
