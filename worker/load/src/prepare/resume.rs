//! Checks what may have changed since an earlier attempt has stored the load.
use dm_proto::{config::OnDuplicate, error::Code};
use dm_schema::TableName;
use dm_table_state::{
    Consent, Obstacle,
    action::{Empty, Replace},
};
use dm_target::ResumeState;
use dm_worker_core::{
    checkpoint::{check_binlog_retained, reload_instructions, wait_for_late_replica},
    context::SubtaskContext,
    rules::{load_rules_text, load_selection},
};
use dm_worker_db::{
    catalog::Occupancy,
    failure::{Failure, RetryPolicy, UNPARSEABLE_GTIDS_WORKAROUND},
};
use dm_worker_scan::end_of_binlog;

use crate::{
    errors::{rules_changed_error, shared_table_error},
    history::list_removed_sources,
    ledger::Ledger,
    manifest::{LoadManifest, ManifestTable, SnapshotPoint},
    overwrite::TargetWriters,
    target_queries::target_occupancies,
};

/// Fails if the task's rules have changed in a way that the load cannot follow. Once the stream runs, it adds and
/// excludes tables like any other stream.
pub(super) fn check_rules(
    context: &SubtaskContext,
    manifest: &LoadManifest,
    resume: &ResumeState,
) -> Result<(), Failure> {
    let current = load_rules_text(&context.subtask);
    let Some(stored) = manifest.rules.as_ref().filter(|stored| **stored != current) else { return Ok(()) };
    let can_follow = resume.checkpoint.is_some()
        && (manifest.is_live || load_selection(stored) == load_selection(&current));
    if can_follow { Ok(()) } else { Err(rules_changed_error(context)) }
}

/// Revokes the permission to empty or overwrite each target table that another source may write to. If a source has
/// left the task since the load started, revokes it for all tables.
pub(super) async fn protect_shared_tables(
    context: &SubtaskContext,
    manifest: &mut LoadManifest,
) -> Result<(), Failure> {
    let writers = TargetWriters::new(
        context,
        manifest.tables.iter().map(|entry| (entry.source(), entry.target())).collect(),
    )?;
    let has_unknown_writer =
        list_removed_sources(context).await?.iter().any(|source| !manifest.removed_sources.contains(source));

    // The operator may have changed `on-duplicate-logical` after a duplicate key stopped the load, so `replaces` and
    // `keeps_rows` are derived again from the current setting.
    let setting = context.subtask.loader.on_duplicate;
    for entry in &mut manifest.tables {
        let mut facts = writers.facts(&entry.source(), &entry.target());
        facts.add_if(has_unknown_writer, Obstacle::SeveralWriters);
        let is_sole_writer = facts.permit::<Empty>(Consent::Load).is_ok();
        entry.may_empty &= is_sole_writer;

        if setting == OnDuplicate::Replace && !entry.may_empty && !entry.replaces {
            facts.add_if(!manifest.removed_sources.is_empty(), Obstacle::RemovedSource);
            entry.replaces = true;
        }
        entry.replaces &= facts.permit::<Replace>(Consent::EarlierCopy).is_ok();
        entry.keeps_rows = setting == OnDuplicate::Ignore && !entry.may_empty && is_sole_writer;

        if entry.must_empty && !entry.may_empty {
            return Err(shared_table_error(context, entry, "its copy was discarded"));
        }
    }
    Ok(())
}

/// Forgets the progress of the tables that the operator has emptied or dropped on the target. Returns the dropped ones.
pub(super) async fn detect_emptied_tables(ledger: &Ledger<'_>) -> Result<Vec<TableName>, Failure> {
    let tables: Vec<(ManifestTable, u64)> =
        ledger.lock().tables.values().map(|table| (table.entry.clone(), table.ranges.rows)).collect();
    let targets: Vec<TableName> = tables.iter().map(|(entry, _)| entry.target()).collect();
    let occupancies = target_occupancies(ledger.context, &Vec::from_iter(&targets)).await?;

    let mut missing = Vec::new();
    for ((entry, rows), found) in tables.into_iter().zip(occupancies) {
        if found == Occupancy::Missing && !entry.is_detached {
            missing.push(entry.source());
        }
        if found != Occupancy::HasRows && rows > 0 {
            ledger.insert(entry);
        }
    }
    Ok(missing)
}

/// Fails unless the source has its binlog since the manifest's first position, and appends its current position.
pub(super) async fn check_source_history(
    ledger: &Ledger<'_>,
    manifest: &mut LoadManifest,
) -> Result<(), Failure> {
    let context = ledger.context;
    if let Some(first) = manifest.snapshots.first() {
        check_binlog_retained(context, &first.point, &manifest.source_fingerprint).await?;
    }

    let now = SnapshotPoint::new(context, &end_of_binlog(context).await?);
    check_snapshot_order(context, &now, manifest.snapshots.last())?;
    manifest.record_copy_end(now);
    Ok(())
}

/// Fails unless the new snapshot contains all transactions of the previous snapshot.
fn check_snapshot_order(
    context: &SubtaskContext,
    snapshot: &SnapshotPoint,
    previous: Option<&SnapshotPoint>,
) -> Result<(), Failure> {
    let Some(previous) = previous else { return Ok(()) };
    let old = &previous.point;
    let new = &snapshot.point;
    let server_changed = || {
        Failure::new(
            Code::SourceIdentityChanged,
            format!(
                "cannot resume the load: its snapshot at {} of server {} cannot be compared with the \
                     binlog of the current source server {}",
                old.at.position.text(),
                old.server,
                new.server
            ),
        )
        .reload_workaround(reload_instructions())
    };

    if old.at.gtids.is_empty() != new.at.gtids.is_empty() {
        return Err(server_changed());
    }
    let is_same_server = context.identity.has_binlog_of(&old.server);
    // Compare file positions if there are no GTIDs, or if their order proves nothing: without `gtid_strict_mode`, a
    // later snapshot of MariaDB can have lower GTIDs.
    if new.at.gtids.is_empty() || (is_same_server && !context.identity.enforces_gtids()) {
        let later = new.at.position >= old.at.position;
        return if is_same_server && later { Ok(()) } else { Err(server_changed()) };
    }

    let parse = |text: &str| {
        dm_binlog::GtidSet::parse(context.identity.flavor, text).map_err(|e| {
            Failure::new(Code::GtidUnparseable, format!("cannot parse the snapshot's GTID set {text:?}"))
                .workaround(UNPARSEABLE_GTIDS_WORKAROUND)
                .cause(e)
        })
    };
    if parse(&old.at.gtids)?.is_subset_of(&parse(&new.at.gtids)?) {
        return Ok(());
    }

    let failure = Failure::new(
        Code::SourceLacksTransactions,
        format!(
            "cannot resume the load: the source (GTID set {}) lacks transactions of the previous \
                 snapshot (GTID set {})",
            new.at.gtids, old.at.gtids
        ),
    );
    if is_same_server {
        Err(failure.retry_policy(RetryPolicy::Retry))
    } else {
        Err(wait_for_late_replica(failure, &context.identity))
    }
}
