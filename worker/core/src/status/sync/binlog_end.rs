//! Decides whether a sync unit has reached a position, such as the polled end of the source's binlog.
use std::{sync::Arc, time::Instant};

use dm_binlog::{BinlogPosition, GtidSet};
use dm_target::ExecutedSet;
use dm_worker_db::source::SourceEnd;

use super::{State, SyncStats};
use crate::status::unsynced::{BinlogGoal, EndPoll, Unsynced};

impl SyncStats {
    /// Records the polled end of the source's binlog.
    pub fn set_end(&self, end: Arc<SourceEnd>) {
        let mut s = self.lock();

        // A busy source is always a little ahead, so the subtask only ever reaches the end of the previous poll.
        if s.has_reached_end() {
            s.caught_up_at = s.caught_up_at.max(s.end.as_ref().map(|previous| previous.read_at));
        }

        s.end = Some(end);
        s.polls += 1;
        if s.has_reached_end() {
            s.caught_up_at = Some(Instant::now());
        }
    }

    /// Returns the number and the result of the last poll.
    pub(in crate::status) fn last_poll(&self) -> Option<EndPoll> {
        let s = self.lock();
        Some(EndPoll { number: s.polls, end: s.end.clone()? })
    }

    /// Returns whether everything up to the last polled end of the binlog is applied.
    pub fn has_reached_end(&self) -> bool {
        self.lock().has_reached_end()
    }

    /// Returns the stream's part of the reasons why the subtask is not synced up to `goal`, or up to the last polled end
    /// of the binlog.
    pub(in crate::status) fn unsynced_reasons(&self, goal: Option<&BinlogGoal<'_>>) -> Vec<Unsynced> {
        let s = self.lock();
        let has_arrived = match goal {
            Some(goal) => s.has_reached(goal.server, goal.position, goal.gtids),
            None => s.has_reached_end(),
        };

        let reasons = [
            (s.synced_withheld, Unsynced::DamagedRows),
            (!has_arrived, Unsynced::Behind),
            (s.replica_lag.is_behind(), Unsynced::SourceLags),
            (!s.is_end_guarded(), Unsynced::GuardCheck),
        ];
        reasons.into_iter().filter_map(|(applies, reason)| applies.then_some(reason)).collect()
    }

    /// Returns whether the guards have found no hazard after the last row of a unit that has ended.
    pub fn has_passed_final_check(&self) -> bool {
        let s = self.lock();
        !s.needs_guard_check && !s.synced_withheld
    }

    /// Returns the source's last known end of the binlog if everything up to it is applied.
    pub fn reached_end(&self) -> Option<Arc<SourceEnd>> {
        let s = self.lock();
        if s.has_reached_end() { s.end.clone() } else { None }
    }

    /// Sets whether `synced` requires a guard check after the end of the binlog is applied.
    pub fn require_guard_checks(&self, required: bool) {
        self.lock().needs_guard_check = required;
    }

    /// Records that the guards found no hazard after the binlog was applied up to `end`, which permits
    /// `synced` at that position. `None` changes nothing.
    pub fn set_guarded_end(&self, end: Option<Arc<SourceEnd>>) {
        if end.is_some() {
            self.lock().guarded_end = end;
        }
    }

    /// Returns whether the last polled end of the binlog is applied but still lacks the guard check that
    /// `synced` requires.
    pub fn awaits_guard_check(&self) -> bool {
        let s = self.lock();
        s.has_reached_end() && !s.is_end_guarded()
    }

    /// Sets whether the task must not report `synced` because the target may have wrong rows.
    pub fn set_synced_withheld(&self, withheld: bool) {
        self.lock().synced_withheld = withheld;
    }

    /// Returns whether everything up to `position` in the source's binlog is applied. While the unit is idle,
    /// the read position counts too, because events outside transactions do not move the applied position.
    pub fn has_applied(&self, position: &BinlogPosition) -> bool {
        self.lock().has_applied(position)
    }
}

impl State {
    fn has_applied(&self, position: &BinlogPosition) -> bool {
        (self.applied_is_current && self.applied.has_reached(position))
            || (self.source_is_current && self.is_idle() && self.source.has_reached(position))
    }

    pub(super) fn has_reached_end(&self) -> bool {
        self.end.as_ref().is_some_and(|end| self.has_reached(&end.server, &end.position, Some(&end.gtids)))
    }

    fn has_reached(&self, server: &str, position: &BinlogPosition, gtids: Option<&GtidSet>) -> bool {
        (server == self.server && self.has_applied(position))
            || gtids.is_some_and(|gtids| self.has_executed(server, position, gtids))
    }

    /// Returns whether the polled end of the binlog has passed a guard check, or needs none.
    fn is_end_guarded(&self) -> bool {
        if !self.needs_guard_check {
            return true;
        }
        let Some(end) = &self.end else { return true };
        self.guarded_end
            .as_ref()
            .is_some_and(|guarded| guarded.server == end.server && guarded.position == end.position)
    }

    /// Returns whether the `gtids` that `server` has at `position` are non-empty and completely applied. Unlike a
    /// position, this holds across servers.
    fn has_executed(&self, server: &str, position: &BinlogPosition, gtids: &GtidSet) -> bool {
        // Before its first event, the attempt has not verified that the source has the applied history.
        if !self.source_is_current || gtids.is_empty() {
            return false;
        }

        match (&self.low, gtids) {
            // A change of `gtid_mode` starts a new file, which can have transactions without a GTID. On the same
            // server, the GTIDs therefore count only if the stream is in the file of `position`.
            (Some(ExecutedSet::MySql(low)), _) => {
                gtids.is_subset_of(low) && (server != self.server || position.file == self.source.file)
            }
            // A new MariaDB transaction can have a lower sequence number, or repeat the last one. The GTIDs therefore
            // decide only for another server, and must match exactly.
            (Some(ExecutedSet::MariaDb(low)), GtidSet::MariaDb(end)) => {
                server != self.server && end.iter().all(|gtid| low.low().iter().any(|last| last == gtid))
            }
            _ => false,
        }
    }
}
