//! Builds a subtask's report for the leader, and decides whether the subtask is synced.
use dm_binlog::BinlogLocation;
use dm_proto::{
    UnitKind,
    worker::{LoadProgress, ShardReport, Stage, SubtaskReport, SyncProgress},
};

use super::{STAGING_COLUMNS, State, SubtaskStatus};
use crate::status::unsynced::{BinlogGoal, Unsynced};

impl SubtaskStatus {
    pub fn report(&self) -> SubtaskReport {
        let s = self.lock();
        let summary = self.verification.summary(&self.task);
        let unverified = summary.findings.iter().map(|finding| self.to_process_error(finding));

        let mut report = SubtaskReport {
            task: self.task.clone(),
            task_revision: s.task_revision,
            drained: s.drained,
            lock_wait: if !s.released || s.waits_for_server { s.lock_wait.clone() } else { None },
            resume_serial: s.resume_serial,
            stage: s.stage.into(),
            unit: s.unit.map(String::from).unwrap_or_default(),
            errors: s.errors.clone(),
            findings: s.findings.values().flatten().cloned().chain(unverified).collect(),
            waits_for_server: s.waits_for_server,
            meta_wanted: s.meta_wanted.into(),
            meta_owner: s.meta_owner.clone(),
            target_profile: s.target_profile.clone(),
            epoch_found: s.epoch_found,
            load: s.load_report(),
            sync: if s.unit == Some(UnitKind::Sync) { Some(self.sync.progress()) } else { None },
            verification: summary.verification,
            released: s.released,
            stopped_at: s.stopped_at.clone(),
            retries_stop_point: s.stage != Stage::Paused
                && s.resumed_at.as_ref().is_some_and(|at| !self.sync.has_applied(at)),
            // The unit may report an operator again before it learns that the leader has deleted it, so only the
            // operators that the leader still has are listed.
            operators_done: s.operators_done.intersection(&s.operators).copied().collect(),
            shards: s.shard_report(),
            validation: s.validation.clone(),
            diff: self.diff.progress(),
            verifies_on: self.verification.servers_to_share(),
        };
        s.add_shard_wait(&mut report);

        // A lock on the target and a wait for other shards have their own reports, so they are not reported as a stall.
        if s.stage == Stage::Running
            && s.lock_wait.is_none()
            && s.shard_wait.is_none()
            && let Some(stall) = self.stall.finding(s.unit.is_some_and(UnitKind::copies_tables))
        {
            report.findings.push(self.to_process_error(&stall));
        }

        if let Some(sync) = &mut report.sync {
            self.add_synced_state(&s, sync);
            // After a failover of the source, the positions are not comparable. Reaching the end of the binlog
            // therefore also shows that the stop point is passed.
            report.retries_stop_point &= !sync.reached_end;
        }
        report
    }

    /// Fills in whether the subtask is synced, and up to which poll of the binlog's end it has caught up.
    fn add_synced_state(&self, s: &State, sync: &mut SyncProgress) {
        let reason = self.unsynced_reasons_in(s, None).into_iter().min();
        sync.reached_end = reason.is_none();
        // Unless a poll was requested, the polled end may be older than a transaction that the stream is stuck at, so
        // `synced` also requires an idle stream.
        sync.synced = sync.reached_end && self.sync.is_idle();
        sync.unsynced_reason = reason.map(|reason| reason.to_string()).unwrap_or_default();

        if s.stage == Stage::Running
            && let Some(latest) = self.sync.last_poll()
        {
            sync.last_poll = latest.number;
            sync.caught_up_poll =
                self.catch_up.lock().advance(latest, |goal| self.unsynced_reasons_in(s, Some(goal)));
        }
    }

    /// Returns every reason why the subtask is not synced up to `goal`.
    pub fn unsynced_reasons(&self, goal: &BinlogGoal<'_>) -> Vec<Unsynced> {
        self.unsynced_reasons_in(&self.lock(), Some(goal))
    }

    fn unsynced_reasons_in(&self, s: &State, goal: Option<&BinlogGoal<'_>>) -> Vec<Unsynced> {
        let mut reasons = self.sync.unsynced_reasons(goal);

        let has_staging_columns =
            s.findings.get(STAGING_COLUMNS).is_some_and(|findings| !findings.is_empty());
        let own = [
            (s.stage == Stage::Finished, Unsynced::Switched),
            (!s.errors.is_empty(), Unsynced::Failed),
            (s.shards.as_ref().is_some_and(|shards| shards.ddl.is_some()), Unsynced::ShardDdl),
            (has_staging_columns, Unsynced::StagingColumns),
            (s.stage == Stage::Running && !self.guards.objects.is_current(), Unsynced::Objects),
        ];
        reasons.extend(own.into_iter().filter_map(|(applies, reason)| applies.then_some(reason)));

        // A suspicion is recorded before its statement counts as applied, so the ledger must be read last.
        reasons.extend(self.verification.read(Unsynced::of_healing));
        reasons
    }
}

impl State {
    fn load_report(&self) -> Option<LoadProgress> {
        let load = self.load.clone()?;
        let BinlogLocation { position, gtids } = &self.load_start;
        let start_binlog = if position.is_none() { String::new() } else { position.text() };
        Some(LoadProgress { start_binlog, start_binlog_gtid: gtids.clone(), ..load })
    }

    fn shard_report(&self) -> Option<ShardReport> {
        let shards = self.shards.as_ref()?;
        if shards.digest != self.shards_held {
            return Some(shards.clone());
        }

        // Omit the tables that the leader already has.
        Some(ShardReport { digest: shards.digest, ddl: shards.ddl.clone(), ..ShardReport::default() })
    }
}
