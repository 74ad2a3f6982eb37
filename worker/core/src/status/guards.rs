//! The state that a subtask's guards keep across attempts, and requests for their checks.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::OnceLock,
    time::{Duration, Instant},
};

use dm_worker_db::server::Role;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::objects::ObjectChanges;

/// How many DDL statements the stream has read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DdlCounts {
    pub all: u64,
    /// Statements that may add a foreign key.
    pub with_references: u64,
}

#[derive(Default)]
struct State {
    /// False until the target has shown the mark of a guarded task.
    guarded_task: bool,
    /// The offending objects that the first check of each item found in a legacy task.
    tolerated: BTreeMap<&'static str, BTreeSet<String>>,
    ddl: DdlCounts,
    has_seen_unlogged_cascades: bool,
    last_check_began: Option<Instant>,
    check_duration: Duration,
}

/// The roles in which this worker first found the subtask's servers.
#[derive(Default)]
pub struct FirstRoles {
    pub source: OnceLock<Role>,
    pub target: OnceLock<Role>,
}

/// Shared by the watch of a subtask, its stream, and the poller of the source's binlog position.
#[derive(Default)]
pub struct GuardState {
    state: Mutex<State>,
    requests: Notify,
    pub objects: ObjectChanges,
    pub first_roles: FirstRoles,
}

impl GuardState {
    /// Returns whether the task was first started by a release without guards. An upgrade must not stop such
    /// a task. The result is also true until the target has been checked.
    pub fn is_legacy(&self) -> bool {
        !self.lock().guarded_task
    }

    /// Records a row event whose cascades a source has not logged, although its version would.
    pub fn record_unlogged_cascades(&self) {
        self.lock().has_seen_unlogged_cascades = true;
    }

    pub fn has_seen_unlogged_cascades(&self) -> bool {
        self.lock().has_seen_unlogged_cascades
    }

    pub fn set_legacy(&self, legacy_task: bool) {
        self.lock().guarded_task = !legacy_task;
    }

    /// Splits a hazard's offending objects into (tolerated, stopping the task). Only a task first started by
    /// a release without guards tolerates any: the objects of the first call for `item`, which are
    /// remembered.
    pub fn partition(&self, item: &'static str, objects: &[String]) -> (Vec<String>, Vec<String>) {
        let mut state = self.lock();
        let legacy_task = !state.guarded_task;
        let first_objects = || if legacy_task { objects.iter().cloned().collect() } else { BTreeSet::new() };
        let tolerated = state.tolerated.entry(item).or_insert_with(first_objects);
        objects.iter().cloned().partition(|object| tolerated.contains(object))
    }

    /// Counts a DDL statement read from the binlog. `has_references` means that it may add a foreign key.
    pub fn count_ddl(&self, has_references: bool) {
        let ddl = &mut self.lock().ddl;
        ddl.all += 1;
        ddl.with_references += u64::from(has_references);
    }

    pub fn ddl_counts(&self) -> DdlCounts {
        self.lock().ddl
    }

    /// Requests a guard check that starts after this call.
    pub fn request_check(&self) {
        self.requests.notify_one();
    }

    /// Waits until a check is requested.
    pub async fn check_requested(&self) {
        self.requests.notified().await;
    }

    /// Returns how long the last check took.
    pub fn check_duration(&self) -> Duration {
        self.lock().check_duration
    }

    /// Returns whether a check that began at or after `time` has finished.
    pub fn has_checked_since(&self, time: Instant) -> bool {
        self.lock().last_check_began >= Some(time)
    }

    /// Records the start time and the duration of a finished check.
    pub fn end_check(&self, began: Instant) {
        let mut state = self.lock();
        state.last_check_began = Some(began);
        state.check_duration = began.elapsed();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}
