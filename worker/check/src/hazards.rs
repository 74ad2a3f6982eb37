//! Pre-checks of triggers, events, cascades, replication and what the accounts cannot see. `doctor` repeats them.
use dm_proto::config::{SubtaskConfig, TaskMode};
use dm_worker_core::{
    guards::{
        Hazard, MigratedTables, Offenders, TriggersAndEvents,
        cascades::{self, TargetKeys},
        replica, visibility,
    },
    rules::Rules,
};
use dm_worker_db::{failure::Failure, server::ServerInfo};
use mysql_async::Conn;

use crate::{
    catalog_cache::CatalogCache, context::ConnectedServer, items::CheckItems, load_privileges, other_objects,
};

/// The source or the target: a connection to it, and its description.
pub(crate) struct Side<'a> {
    pub conn: &'a mut Conn,
    pub info: &'a ServerInfo,
}

/// Records the results of the checks.
struct HazardReport<'a> {
    items: &'a mut CheckItems,
    /// Failures are reported as warnings, because the task resumes, and was first started by a release without these
    /// checks.
    lenient: bool,
}

impl HazardReport<'_> {
    /// Passes the item if `failure` is `None`. Otherwise fails the item, or only warns in lenient mode.
    fn add_result(&mut self, item: &str, failure: Option<Failure>) {
        match failure {
            None => self.items.pass(item),
            Some(failure) if self.lenient => self.items.warn_about(item, &failure),
            Some(failure) => self.items.fail(item, &failure),
        }
    }

    /// Records the item of a hazard, which passes if there are no offending `objects`.
    fn add_hazard(&mut self, hazard: Hazard, objects: &[String]) {
        self.add_result(hazard.item(), hazard.failure(objects));
    }

    /// Warns of a hazard if there are offending `objects`.
    fn warn_of_hazard(&mut self, hazard: Hazard, objects: &[String]) {
        if let Some(failure) = hazard.failure(objects) {
            self.items.warn_about(hazard.item(), &failure);
        }
    }

    fn add_triggers_and_events(&mut self, offenders: &Offenders) {
        self.add_hazard(Hazard::Triggers, &offenders.triggers);
        self.add_hazard(Hazard::Events, &offenders.events);
    }
}

/// Checks for conditions outside the binlog that would leave wrong data on the target: triggers, events,
/// foreign key cascades, unlogged replication and hidden objects.
///
/// `resumes` is true if the task has a checkpoint. `target` is `None` for a dump.
pub(crate) async fn check_hazards(
    subtask: &SubtaskConfig,
    resumes: bool,
    source: Side<'_>,
    cache: &CatalogCache,
    target: Option<Side<'_>>,
    items: &mut CheckItems,
) {
    // Invalid rules are reported by the check of the tables.
    let Ok(rules) = Rules::new(subtask) else { return };
    if let Err(failure) =
        Box::pin(run_hazard_checks(subtask, &rules, resumes, source, cache, target, items)).await
    {
        items.fail(visibility::ITEM, &failure);
    }
}

/// Checks the source alone, for a task that only writes dump files.
pub(crate) async fn check_hazards_of_dump(
    subtask: &SubtaskConfig,
    source: &mut ConnectedServer,
    items: &mut CheckItems,
) {
    let source = Side { conn: &mut source.conn, info: &source.info };
    let resumes = false;
    let target = None;
    check_hazards(subtask, resumes, source, &CatalogCache::default(), target, items).await;
}

/// Checks the target for triggers and events, for a task that only loads dump files.
pub(crate) async fn check_load_from_files(
    subtask: &SubtaskConfig,
    target: &mut Conn,
    items: &mut CheckItems,
) {
    let Ok(rules) = Rules::new(subtask) else { return };
    match TriggersAndEvents::read(target, subtask).await {
        Ok(triggers_and_events) => HazardReport { items, lenient: false }
            .add_triggers_and_events(&triggers_and_events.affecting_rules(&rules)),
        Err(failure) => items.fail(Hazard::Triggers.item(), &failure),
    }
}

/// Adds an item for each hazard that applies to the task's mode. Fails if a query fails.
///
/// `resumes` is true if the task continues from a checkpoint.
async fn run_hazard_checks(
    subtask: &SubtaskConfig,
    rules: &Rules,
    resumes: bool,
    source: Side<'_>,
    cache: &CatalogCache,
    mut target: Option<Side<'_>>,
    items: &mut CheckItems,
) -> Result<(), Failure> {
    let migrated = MigratedTables::select(cache.list_tables(source.conn).await?, rules);
    let mut report = HazardReport { items, lenient: false };

    if let Some(target) = &mut target {
        let triggers_and_events = TriggersAndEvents::read(&mut *target.conn, subtask).await?;
        report.lenient = resumes && triggers_and_events.legacy_task;
        report.add_triggers_and_events(&triggers_and_events.affecting_tables(&migrated));

        for failure in visibility::hidden_triggers_and_events(&target.info.grants, &migrated) {
            report.items.warn_about(visibility::ITEM, &failure);
        }
    }

    let grants = &source.info.grants;
    let schemas = visibility::read_schemas(source.conn).await?;
    let copies_rows = matches!(subtask.task_mode, TaskMode::All | TaskMode::Full | TaskMode::Dump);
    let hidden_tables = visibility::hidden_tables(grants, &schemas, subtask, rules);
    if copies_rows {
        report.add_result(visibility::ITEM, hidden_tables);
    } else if grants.lacks_select() {
        // The check of the privileges already explains what an incremental task loses without SELECT.
    } else if let Some(failure) = hidden_tables {
        // The stream does not skip a hidden table: it stops at the table's first change. No change is lost silently, so
        // a warning is enough.
        report.items.warn_about(visibility::ITEM, &failure);
    } else {
        report.items.pass(visibility::ITEM);
    }
    if copies_rows && let Some(failure) = visibility::hidden_databases(grants, subtask) {
        report.items.warn_about(visibility::ITEM, &failure);
    }

    let target_conn = target.as_mut().map(|target| &mut *target.conn);
    let visible = other_objects::VisibleCatalog { grants, schemas: &schemas, migrated: &migrated };
    other_objects::check_unmigrated_objects(subtask, rules, visible, source.conn, target_conn, report.items)
        .await;
    if copies_rows && !resumes {
        load_privileges::check_load_privileges(subtask, rules, source.info, source.conn, report.items)
            .await?;
    }

    if subtask.task_mode.syncs()
        && let Some(target) = target
    {
        check_replica(source.info, &mut report);
        check_cascades(subtask, rules, resumes, source, target, &mut report).await?;
    }
    Ok(())
}

/// Reports a hazard if the source does not log a cascade, and the target would not repeat it.
async fn check_cascades(
    subtask: &SubtaskConfig,
    rules: &Rules,
    resumes: bool,
    source: Side<'_>,
    target: Side<'_>,
    report: &mut HazardReport<'_>,
) -> Result<(), Failure> {
    if source.info.logs_cascades() {
        return Ok(());
    }

    let mut keys = cascades::read_cascading_keys(source.conn).await?;
    keys.retain(|key| rules.migrates(&key.child));

    let mut lost = cascades::lost_to_filters(&keys, subtask, rules);
    if !keys.is_empty() {
        let parent_schemas_are_reliable = !target.info.is_tidb();
        let target_keys = TargetKeys::read(target.conn, parent_schemas_are_reliable).await?;
        let missing = target_keys.missing_cascades(&keys, rules);
        if resumes {
            // The stream may still add the key, so this is only a warning. The running task checks again when it has
            // caught up.
            report.warn_of_hazard(Hazard::Cascades, &cascades::describe_lost_cascades(&missing));
        } else {
            lost.extend(missing);
        }
    }
    report.add_hazard(Hazard::Cascades, &cascades::describe_lost_cascades(&lost));
    Ok(())
}

/// Reports a hazard if the source is a replica or a Galera node that does not write replicated changes to its binlog. A
/// stopped replica is only a warning, and any other source passes.
fn check_replica(source: &ServerInfo, report: &mut HazardReport<'_>) {
    let hazard = Hazard::UnloggedReplica;
    if let Some(reason) = replica::unlogged_changes(source) {
        report.add_hazard(hazard, &[reason]);
    } else if replica::may_resume_unlogged(source) {
        report.warn_of_hazard(hazard, &["the source is or was a replica, now stopped".to_owned()]);
    } else {
        report.items.pass(hazard.item());
    }
}
