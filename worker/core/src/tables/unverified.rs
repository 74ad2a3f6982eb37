//! Handles the tables whose stored generated columns are written without a comparison, because no key finds the rows.
//!
//! A task that heals compares such a table as a whole after the load and after row changes. That is affordable only
//! while the table is small and rarely changed. In every other case, a finding names the table.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dm_proto::error::Code;
use dm_schema::TableName;
use dm_worker_db::failure::Failure;
use tokio::time::Instant;

use super::schema_tracker::SchemaTracker;
use crate::{
    guards::format_name_list,
    status::SubtaskStatus,
    target_server::TargetCatalog,
    verification::{self, RowEffect, Suspicion},
};

const FINDING: &str = "unverified_generated_columns";
/// The largest table that is compared, because a cutover may have to wait for a comparison while writes are paused.
const MAX_COMPARED_ROWS: u64 = 10_000;
/// A table with more row events per [`EVENT_INTERVAL`] is not compared, because its comparisons would keep the task
/// from being `synced`.
const MAX_EVENTS: u32 = 100;
const EVENT_INTERVAL: Duration = Duration::from_secs(3600);

/// The row events of a table in its current [`EVENT_INTERVAL`].
struct EventCount {
    since: Instant,
    count: u32,
}

/// The target tables to which the stream has written rows whose generated columns it could not compare.
pub(super) struct UnverifiedTables {
    status: Arc<SubtaskStatus>,
    /// The row events of each compared table.
    events: BTreeMap<TableName, EventCount>,
    /// The tables of the finding. The pre-check cannot name those that are created or altered later.
    reported: BTreeSet<TableName>,
}

impl UnverifiedTables {
    pub(super) fn new(status: Arc<SubtaskStatus>) -> Self {
        Self { status, events: BTreeMap::new(), reported: BTreeSet::new() }
    }

    /// Requests a comparison of a table after an event that writes `rows` rows, or adds the table to the finding.
    pub(super) async fn record_write(
        &mut self,
        tracker: &SchemaTracker,
        catalog: &TargetCatalog,
        source: &TableName,
        target: &TableName,
        rows: u64,
    ) -> Result<(), Failure> {
        if self.reported.contains(target) {
            return Ok(());
        }

        if may_heal(&self.status, tracker, source, target)?
            && self.count_event(target) <= MAX_EVENTS
            && catalog.count_rows(target, MAX_COMPARED_ROWS).await? + rows <= MAX_COMPARED_ROWS
        {
            verification::update(&self.status, |ledger| ledger.suspect(target, &suspicion()));
        } else {
            self.report(target);
        }
        Ok(())
    }

    /// Returns the number of the table's events in the current interval, including this event.
    fn count_event(&mut self, table: &TableName) -> u32 {
        let now = Instant::now();
        self.events.retain(|_, events| now - events.since < EVENT_INTERVAL);

        let events = self.events.entry(table.clone()).or_insert(EventCount { since: now, count: 0 });
        events.count += 1;
        events.count
    }

    fn report(&mut self, table: &TableName) {
        self.reported.insert(table.clone());
        self.publish_finding();
    }

    /// Removes a dropped table, or the tables of a dropped database, from the finding.
    pub(super) fn forget(&mut self, dropped: &TableName) {
        let before = self.reported.len();
        self.reported
            .retain(|table| table != dropped && !(dropped.is_schema() && table.schema == dropped.schema));
        if self.reported.len() < before {
            self.publish_finding();
        }
    }

    /// Makes the finding name a renamed table by its new name.
    pub(super) fn rename(&mut self, from: &TableName, to: &TableName) {
        if self.reported.remove(from) {
            self.report(to);
        }
    }

    fn publish_finding(&self) {
        if self.reported.is_empty() {
            self.status.set_findings(FINDING, &[]);
            return;
        }

        let message = format!(
            "the target computes the stored generated columns of these tables, and without a key of ordinary columns the \
             worker cannot compare the values with the source's: {}",
            format_name_list(&Vec::from_iter(self.reported.iter().map(ToString::to_string)))
        );
        let finding = Failure::new(Code::ValueNotRepresentable, message)
            .workaround("Compare these columns with `dmctl diff` before you switch the application.");
        self.status.set_findings(FINDING, &[finding]);
    }
}

pub(super) fn may_heal(
    status: &SubtaskStatus,
    tracker: &SchemaTracker,
    source: &TableName,
    target: &TableName,
) -> Result<bool, Failure> {
    Ok(tracker.table_facts(status, source, target)?.may_heal())
}

pub(super) fn suspicion() -> Suspicion {
    // Without a key, a row with another value is both missing and extra.
    Suspicion::of_rows("the target has computed its stored generated columns", RowEffect::Keys)
}
