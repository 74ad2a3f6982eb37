//! Repeats the pre-checks that need both servers of a task.
use dm_proto::{
    config::{SourceConfig, SubtaskConfig, TaskMode},
    pb::{Finding, Severity},
};
use dm_worker_core::target_server;
use dm_worker_db::{failure::Failure, server::ServerInfo, source};

use super::findings::{Findings, finding_kind};
use crate::{
    catalog_cache::CatalogCache,
    deep_cascades,
    hazards::{self, Side},
    items::CheckItems,
    other_objects,
};

/// Adds findings about a task's triggers, events, foreign key cascades, unlogged replication and hidden
/// objects.
pub(super) async fn diagnose_hazards(
    config: &SourceConfig,
    subtask: &SubtaskConfig,
    findings: &mut Findings,
) -> Result<(), Failure> {
    if matches!(subtask.task_mode, TaskMode::Dump | TaskMode::Load) {
        return Ok(());
    }

    let (mut source, mut target) =
        tokio::try_join!(source::connect(config), target_server::connect(subtask))?;
    let (source_info, target_info) =
        tokio::try_join!(ServerInfo::of_source(&mut source), ServerInfo::of_target(&mut target))?;

    let mut items = CheckItems::default();
    let resumes = true;
    hazards::check_hazards(
        subtask,
        resumes,
        Side { conn: &mut source, info: &source_info },
        &CatalogCache::default(),
        Some(Side { conn: &mut target, info: &target_info }),
        &mut items,
    )
    .await;
    let is_new = !resumes;
    deep_cascades::check_deep_cascades(subtask, &mut source, &source_info, &target_info, is_new, &mut items)
        .await;
    findings.add_items(items, Some(subtask));

    for finding in &mut findings.list {
        let Finding { task, source, kind, .. } = finding;
        task.clone_from(&subtask.task);
        source.clone_from(&subtask.source_id);
        if *kind == finding_kind(other_objects::ITEM) {
            finding.set_severity(Severity::Notice);
        }
    }

    // Both connections were only read from, so a failure to close them changes nothing.
    drop(tokio::join!(source.disconnect(), target.disconnect()));
    Ok(())
}
