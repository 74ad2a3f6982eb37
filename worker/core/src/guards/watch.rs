//! Repeats the guards while a unit runs, and decides whether the task may report `synced`.
//!
//! Listing triggers or foreign keys is slow with many tables. The watch therefore polls the target's statement
//! counters, and reads the lists again only when a counter or the stream shows a change.
use std::time::Duration;

use dm_proto::{UnitKind, error::Scope};
use dm_schema::TableName;
use dm_target::Feature;
use dm_worker_db::{
    catalog::foreign_keys::ForeignKeyRules,
    connection::SharedConnection,
    failure::{Failure, RetryPolicy},
    server::ServerInfo,
    source::{self, read_binlog_status},
};
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::{
    automation::{Offenders, StatementCounts, TriggersAndEvents},
    binlog_filters::unlogged_databases,
    cascades::{self, TargetKeys},
    damage,
    hazard::{Hazard, is_ignored},
    migrated::MigratedTables,
    replica::{logs_replicated_changes, unlogged_changes},
    timeout::{with_guard_timeout, with_timeout},
    unseen_triggers::UnseenTriggers,
    visibility,
};
use crate::{context::SubtaskContext, rules::Rules, status::DdlCounts};

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long the lists are read on every poll after a counter has risen. A counter rises when its statement starts, and
/// the statement may then wait for a metadata lock.
const RESCAN_WINDOW: Duration = Duration::from_secs(60);
/// The age at which a list is read again, to catch what no counter shows, such as a new grant or a renamed table.
const MAX_LIST_AGE: Duration = Duration::from_secs(300);
const POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// A survey waits for this multiple of its predecessor's duration, which bounds the load on the servers.
const SURVEY_BACKOFF: u32 = 5;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);

const CHECK_ERROR_MESSAGE: &str =
    "cannot check the source and the target for triggers, events and foreign key cascades";

/// Names under which the watch reports findings, in addition to the items of the hazards.
const SCAN_FAILED: &str = "target_scan";
const SURVEY_FAILED: &str = "survey";
const REPLICA_FAILED: &str = "replica_state";
const FILTERED_CASCADES: &str = "filtered_cascades";
const UNSEEN_TRIGGER: &str = "unseen_trigger";

/// The reason why a step of the watch failed.
enum GuardError {
    /// The task must stop.
    Hazard(Failure),
    Query(Failure),
}

impl From<Failure> for GuardError {
    fn from(failure: Failure) -> Self {
        Self::Query(failure)
    }
}

/// The last list of the target's triggers and events.
struct Scan {
    at: Instant,
    ddl: DdlCounts,
    /// The target has triggers or events, so DDL on the source can bring one into the task.
    found_objects: bool,
}

/// The last comparison of foreign keys and privileges.
struct Survey {
    at: Instant,
    ddl: DdlCounts,
    target_alters: u64,
    source_cascades: bool,
}

/// The result of a survey that has found no hazard.
enum SurveyOutcome {
    Done {
        /// Whether migrated tables have cascading keys on the source.
        source_cascades: bool,
    },
    /// The stream is too far behind for a comparison of the foreign keys.
    StreamBehind,
}

/// The guards of one unit.
pub struct GuardWatch<'a> {
    context: &'a SubtaskContext,
    rules: Rules,
    /// The unit applies the binlog.
    streams: bool,
    target: SharedConnection,
    /// Open only if the source would not log replicated changes.
    source: Option<mysql_async::Conn>,

    counts: StatementCounts,
    rescan_until: Instant,
    scan: Option<Scan>,
    survey: Option<Survey>,
    next_survey: Instant,
    blind_to_triggers: bool,
    unseen_triggers: UnseenTriggers,
    /// The stream's row count at the last check that found nothing, if no row was in flight then.
    clean_at_rows: Option<u64>,
    started: bool,
}

impl<'a> GuardWatch<'a> {
    /// Creates the guards for one unit. `streams` is true if the unit applies the binlog.
    pub fn new(context: &'a SubtaskContext, streams: bool) -> Result<Self, Failure> {
        Ok(Self {
            context,
            rules: Rules::for_attempt(context)?,
            streams,
            target: context.target_connection.clone(),

            counts: StatementCounts::default(),
            rescan_until: Instant::now(),
            source: None,
            scan: None,
            survey: None,
            next_survey: Instant::now(),
            blind_to_triggers: false,
            unseen_triggers: UnseenTriggers::new(),
            clean_at_rows: if streams { Some(context.status.sync.rows_read()) } else { None },
            started: false,
        })
    }

    /// Checks the target for triggers and events before the unit writes its first row, and makes `synced`
    /// depend on guard checks. Fails on a hazard or an unreachable server; other query errors become
    /// findings.
    pub async fn start(&mut self) -> Result<(), Failure> {
        let status = &self.context.status;
        status.sync.require_guard_checks(true);
        status.set_findings(UNSEEN_TRIGGER, &[]);

        match with_guard_timeout(Scope::Downstream, CHECK_ERROR_MESSAGE, self.scan_target()).await {
            Err(GuardError::Query(failure)) if failure.retry_policy == RetryPolicy::Unreachable => {
                return Err(failure);
            }
            outcome => self.record_outcome(SCAN_FAILED, outcome)?,
        };

        self.started = true;
        Ok(())
    }

    /// Runs the guards periodically and on request, until one finds a hazard that must stop the task.
    pub async fn until_hazard(&mut self) -> Failure {
        let guards = &self.context.status.guards;
        loop {
            if let Err(hazard) = self.check().await {
                return hazard;
            }
            tokio::select! {
                () = sleep(POLL_INTERVAL) => {}
                () = guards.check_requested() => {}
            }
        }
    }

    /// Runs the guards once more after the unit has written its last row, and fails on a hazard. If all
    /// guards could be evaluated, `synced` needs no further checks.
    pub async fn finish(&mut self) -> Result<(), Failure> {
        self.next_survey = Instant::now();
        if self.check().await? {
            self.context.status.sync.require_guard_checks(false);
        }
        Ok(())
    }

    /// Runs the guards once, and returns whether all of them could be evaluated. If so, the task may report
    /// `synced` for the binlog end that it had reached before the check. Fails on a hazard.
    async fn check(&mut self) -> Result<bool, Failure> {
        let status = &self.context.status;
        let began = Instant::now();

        // The check vouches only for what was applied before it began, so the stream's progress is read first.
        let reached_end = status.sync.reached_end();
        let idle_at_rows = status.sync.rows_read_if_idle();
        let guarded_end = if status.guards.objects.is_current() { reached_end } else { None };

        let outcome = Box::pin(self.poll_target()).await;
        status.set_findings(UNSEEN_TRIGGER, self.unseen_triggers.finding().as_slice());
        let mut complete = self.record_outcome(SCAN_FAILED, outcome)?;

        if self.streams {
            let outcome =
                with_timeout(POLL_TIMEOUT, Scope::Upstream, CHECK_ERROR_MESSAGE, self.poll_replica()).await;
            complete &= self.record_outcome(REPLICA_FAILED, outcome)?;
            complete &= Box::pin(self.survey_if_due()).await?;
        }

        if complete && self.streams {
            self.clean_at_rows = idle_at_rows;
            status.sync.set_guarded_end(guarded_end);
        }
        status.guards.end_check(began.into_std());
        Ok(complete)
    }

    /// Records the outcome of a guard, and fails on a hazard. Returns false only if the guard could not reach
    /// its server.
    ///
    /// Any other query error becomes a finding under the name `step`, because it must neither stop the task
    /// nor withhold `synced` forever.
    fn record_outcome(&self, step: &'static str, outcome: Result<(), GuardError>) -> Result<bool, Failure> {
        let finding = match outcome {
            Ok(()) => None,
            Err(GuardError::Hazard(hazard)) => return Err(hazard),
            Err(GuardError::Query(failure)) if failure.retry_policy == RetryPolicy::Unreachable => {
                debug!(error = %failure, "a guard cannot reach its server and will retry");
                return Ok(false);
            }
            Err(GuardError::Query(failure)) => Some(failure),
        };
        self.context.status.set_findings(step, finding.as_slice());
        Ok(true)
    }

    /// Reads the target's statement counters, and lists its triggers and events again if the last list may be
    /// stale.
    async fn poll_target(&mut self) -> Result<(), GuardError> {
        let reading = StatementCounts::read(&mut self.target);
        let counts = with_timeout(POLL_TIMEOUT, Scope::Downstream, CHECK_ERROR_MESSAGE, reading).await?;
        self.update_counts(counts);
        if Instant::now() >= self.rescan_until {
            self.unseen_triggers.start_period();
        }

        let ddl = self.context.status.guards.ddl_counts();
        let is_current =
            |scan: &Scan| scan.at.elapsed() < MAX_LIST_AGE && (scan.ddl == ddl || !scan.found_objects);
        if Instant::now() >= self.rescan_until && self.scan.as_ref().is_some_and(is_current) {
            return Ok(());
        }
        with_guard_timeout(Scope::Downstream, CHECK_ERROR_MESSAGE, self.scan_target()).await
    }

    /// Stores the target's statement counters. Schedules a rescan if a trigger or an event was created, and
    /// records whether a scan may miss that trigger.
    fn update_counts(&mut self, counts: StatementCounts) {
        let previous = std::mem::replace(&mut self.counts, counts);
        if self.scan.is_none() {
            return;
        }

        let created = counts.create_trigger.saturating_sub(previous.create_trigger);
        if created > 0 || counts.create_or_alter_event > previous.create_or_alter_event {
            self.rescan_until = Instant::now() + RESCAN_WINDOW;
        }

        if created > 0 && !is_ignored(&self.context.subtask, Hazard::Triggers.item()) {
            let none_fired =
                counts.executed_triggers.is_some() && counts.executed_triggers == previous.executed_triggers;
            let may_have_fired = self.wrote_or_loaded_rows() && !none_fired;
            let may_be_dropped = counts.drop_trigger > previous.drop_trigger;
            self.unseen_triggers
                .record_statements(created, self.blind_to_triggers || (may_be_dropped && may_have_fired));
        }
    }

    /// Lists the target's triggers and events, and fails if any of them affects the task, unless
    /// [`Self::enforce_hazard`] tolerates it.
    async fn scan_target(&mut self) -> Result<(), GuardError> {
        let context = self.context;
        let ddl = context.status.guards.ddl_counts();
        let automation = TriggersAndEvents::read(&mut self.target, &context.subtask).await?;
        context.status.guards.set_legacy(automation.legacy_task);
        self.update_counts(automation.counts);
        self.unseen_triggers.record_list(automation.trigger_versions.clone());

        let loads_files = !self.streams && context.subtask.task_mode.reads_files();
        let mut source = SharedConnection::new(context.source.from.clone());
        let offenders = if automation.is_empty() {
            Offenders::default()
        } else if loads_files {
            automation.affecting_rules(&self.rules)
        } else {
            automation.affecting_tables(&MigratedTables::read(&mut source, &self.rules).await?)
        };

        // Evaluate both hazards before failing, so that the findings of each are current when the task stops.
        let triggers =
            self.enforce_hazard(Hazard::Triggers, &offenders.triggers, self.wrote_or_loaded_rows()).await;
        let events = self
            .enforce_hazard(Hazard::Events, &offenders.events, offenders.event_has_run && self.started)
            .await;
        triggers.and(events)?;
        self.scan = Some(Scan { at: Instant::now(), ddl, found_objects: !automation.is_empty() });

        // The tables of a load from files need not exist on the source, so the source's list cannot clear a suspicion.
        if !loads_files && let Some(tables) = self.unseen_triggers.read_tables(&mut self.target).await? {
            self.unseen_triggers
                .record_tables(&tables, &MigratedTables::read(&mut source, &self.rules).await?);
        }
        Ok(())
    }

    /// Fails if the source is applying replicated changes without writing them to its binlog.
    async fn poll_replica(&mut self) -> Result<(), GuardError> {
        if logs_replicated_changes(&self.context.identity) {
            return Ok(());
        }

        let mut conn = match self.source.take() {
            Some(conn) => conn,
            None => source::connect(&self.context.source).await?,
        };
        let source = ServerInfo::of_source(&mut conn).await?;
        self.source = Some(conn);
        self.enforce_hazard(Hazard::UnloggedReplica, unlogged_changes(&source).as_slice(), true).await
    }

    /// Compares the foreign keys and checks the privileges again if the last result is stale and the backoff
    /// has passed. Returns whether the result is up to date.
    async fn survey_if_due(&mut self) -> Result<bool, Failure> {
        let ddl = self.context.status.guards.ddl_counts();
        let target_alters = self.counts.alter_table;
        let is_current = |survey: &Survey| {
            survey.ddl.with_references == ddl.with_references
                && (survey.target_alters == target_alters || !survey.source_cascades)
        };
        let was_current = self.survey.as_ref().is_some_and(is_current);
        let is_fresh = self.survey.as_ref().is_some_and(|survey| survey.at.elapsed() < MAX_LIST_AGE);
        if (was_current && is_fresh) || Instant::now() < self.next_survey {
            return Ok(was_current);
        }

        let began = Instant::now();
        let outcome = with_guard_timeout(Scope::Upstream, CHECK_ERROR_MESSAGE, self.run_survey()).await;
        self.next_survey = Instant::now() + began.elapsed() * SURVEY_BACKOFF;
        let source_cascades = match outcome {
            Ok(SurveyOutcome::StreamBehind) => return Ok(false),
            Ok(SurveyOutcome::Done { source_cascades }) => source_cascades,
            Err(_) => false,
        };

        let done = self.record_outcome(SURVEY_FAILED, outcome.map(drop))?;
        if done {
            self.survey = Some(Survey { at: Instant::now(), ddl, target_alters, source_cascades });
        }
        Ok(done)
    }

    /// Checks that the target has the source's cascading foreign keys, and reports the objects that the
    /// accounts cannot see.
    async fn run_survey(&mut self) -> Result<SurveyOutcome, GuardError> {
        let SubtaskContext { subtask, status, identity, .. } = self.context;
        let mut source = source::connect(&self.context.source).await?;
        self.check_binlog_filters(&mut source).await?;
        self.report_visibility(&mut source).await?;

        let logs_cascades = identity.logs_cascades() && !status.guards.has_seen_unlogged_cascades();
        if logs_cascades || is_ignored(subtask, Hazard::Cascades.item()) {
            return Ok(SurveyOutcome::Done { source_cascades: false });
        }

        let ddl = status.guards.ddl_counts();
        let mut keys = cascades::read_cascading_keys(&mut source).await?;
        keys.retain(|key| self.rules.migrates(&key.child));

        // The stream stops at the change that would lose one of these cascades. Nothing is wrong yet, so they are only
        // a finding.
        let filtered =
            cascades::describe_lost_cascades(&cascades::lost_to_filters(&keys, subtask, &self.rules));
        status.set_findings(FILTERED_CASCADES, Hazard::Cascades.failure(&filtered).as_slice());

        let mut missing = if keys.is_empty() {
            Vec::new()
        } else {
            read_missing_cascades(self.context, &self.rules, &self.target, &keys).await?
        };
        if !missing.is_empty() {
            // The statement that adds the key, or drops it again, may still be in the stream. Wait until the stream has
            // caught up, and then compare again.
            let end = read_binlog_status(&mut source).await?.unwrap_or_default().location.position;
            let deadline = Instant::now() + CATCH_UP_TIMEOUT;
            while !status.sync.has_applied(&end) {
                if Instant::now() >= deadline {
                    return Ok(SurveyOutcome::StreamBehind);
                }
                sleep(CATCH_UP_POLL_INTERVAL).await;
            }

            missing = read_missing_cascades(self.context, &self.rules, &self.target, &keys).await?;
            if !missing.is_empty() && status.guards.ddl_counts() != ddl {
                return Ok(SurveyOutcome::StreamBehind);
            }
        }

        self.enforce_hazard(Hazard::Cascades, &missing, self.wrote_rows()).await?;
        Ok(SurveyOutcome::Done { source_cascades: !keys.is_empty() })
    }

    /// Fails if the source does not log the changes of a migrated database, as after a restart with other options.
    async fn check_binlog_filters(&self, source: &mut mysql_async::Conn) -> Result<(), GuardError> {
        let status = read_binlog_status(source).await?.unwrap_or_default();
        if status.do_db.is_empty() && status.ignore_db.is_empty() {
            return Ok(());
        }

        let migrated = MigratedTables::read(source, &self.rules).await?;
        let unlogged = unlogged_databases(&status, migrated.source_schemas());
        self.enforce_hazard(Hazard::UnloggedDatabases, &unlogged, true).await
    }

    /// Reports as findings the source tables, target triggers and target events that the accounts cannot see.
    async fn report_visibility(&mut self, source: &mut mysql_async::Conn) -> Result<(), Failure> {
        let subtask = &self.context.subtask;
        if is_ignored(subtask, visibility::ITEM) {
            return Ok(());
        }

        let migrated = MigratedTables::read(source, &self.rules).await?;
        let schemas = visibility::read_schemas(source).await?;
        let source_grants = ServerInfo::of_source(source).await?.grants;
        let target_grants = ServerInfo::at(&subtask.target, Scope::Downstream).await?.grants;
        self.blind_to_triggers =
            migrated.tables.iter().any(|table| !target_grants.sees_triggers(&table.target));

        let mut findings = visibility::hidden_triggers_and_events(&target_grants, &migrated);
        findings.extend(visibility::hidden_tables(&source_grants, &schemas, subtask, &self.rules));
        self.context.status.set_findings(visibility::ITEM, &findings);
        Ok(())
    }

    /// Returns whether the unit may have written rows since the last check that found nothing.
    fn wrote_rows(&self) -> bool {
        self.started && self.clean_at_rows != Some(self.context.status.sync.rows_read())
    }

    /// Like [`Self::wrote_rows`], but includes the rows of a load, which the stream does not count.
    fn wrote_or_loaded_rows(&self) -> bool {
        self.wrote_rows() || (self.started && self.context.status.unit() != Some(UnitKind::Sync))
    }

    /// Returns an error that stops the task, unless `objects` is empty or the hazard is ignored. Objects that
    /// a task from a release without these checks already had are only a finding. With `may_have_harmed`, the
    /// error also leaves a record on the target that rows may be wrong.
    async fn enforce_hazard(
        &self,
        hazard: Hazard,
        objects: &[String],
        may_have_harmed: bool,
    ) -> Result<(), GuardError> {
        if is_ignored(&self.context.subtask, hazard.item()) {
            return Ok(());
        }

        let status = &self.context.status;
        let (tolerated, new) = status.guards.partition(hazard.item(), objects);
        status.set_findings(hazard.item(), hazard.failure(&tolerated).as_slice());

        let Some(failure) = hazard.failure(&new) else { return Ok(()) };
        if !may_have_harmed {
            return Err(GuardError::Hazard(
                failure.edit_workaround(|advice| advice + " Then run `resume-task`."),
            ));
        }
        Err(GuardError::Hazard(Box::pin(damage::record_damage(self.context, failure)).await))
    }
}

/// Describes the cascades among `source_keys` for which the target has no foreign key now.
async fn read_missing_cascades(
    context: &SubtaskContext,
    rules: &Rules,
    target: &SharedConnection,
    source_keys: &[ForeignKeyRules],
) -> Result<Vec<String>, Failure> {
    let lacks = &context.profile.lacks;
    let parent_schemas_are_reliable = !lacks.contains(&Feature::ListedParents);
    let mut listed = TargetKeys::read(&mut target.clone(), parent_schemas_are_reliable).await?;
    if lacks.contains(&Feature::ForeignKeys) {
        listed.forget_keys();
    }

    // Healing gives a table its foreign keys and its rows, so the keys of tables that are being healed are skipped.
    let is_healing = |table: &TableName| match rules.target_of(table) {
        Ok(Some(to)) => context.status.verification.read(|ledger| ledger.is_healing(&to)),
        _ => false,
    };
    let settled = source_keys.iter().filter(|key| !is_healing(&key.child) && !is_healing(&key.parent));
    let settled: Vec<ForeignKeyRules> = settled.cloned().collect();
    Ok(cascades::describe_lost_cascades(&listed.missing_cascades(&settled, rules)))
}
