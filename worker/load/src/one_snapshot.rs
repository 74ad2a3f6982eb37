//! Copies all tables from one snapshot, for `task-mode: full`, whose account need not be able to read the binlog.
//!
//! The result must be one consistent state. After an interruption, the copy therefore continues in rounds if it can
//! follow the binlog. Otherwise it starts again, unless the binlog position shows that nothing has changed.
use std::{collections::BTreeSet, sync::Arc};

use dm_proto::error::Code;
use dm_schema::{TableName, becomes_innodb};
use dm_target::Feature;
use dm_worker_core::{
    checkpoint::{StoredTable, source_lookalikes},
    context::SubtaskContext,
    guards::{loops::LoopGuard, replica::unlogged_changes},
    rules::{load_rules_text, load_selection},
    tables::parse_definition,
};
use dm_worker_db::{
    catalog,
    failure::Failure,
    server::Capability,
    source::{connect_for_scan, read_binlog_status},
};
use dm_worker_scan::{
    MAX_SHORT_SNAPSHOT_BYTES, QUERY_TIMEOUT, ReadLock, Snapshot, SnapshotGuard, end_of_binlog,
    list_nontransactional_tables, list_tables, may_flush_behind_hidden_statement, show_create,
};
use mysql_async::Conn;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::{
    attempt::Load,
    copy::Copier,
    create_tables::create_tables,
    destroy::{drop_table, dropping_permits},
    errors::{gave_way_error, history_too_long_error, target_error},
    ledger::table::{ReadMethod, TableShape},
    manifest::{ManifestTable, SnapshotPoint},
    plan::LoadPlan,
    prepare::{
        new_load::{SourceTables, add_tables, read_databases},
        stream_start::first_checkpoint,
    },
    start_location::report_start_location,
};

/// Returns whether a stream would reproduce all changes of the copied tables, and nothing else. The pre-checks of a
/// replicating task ensure the same.
async fn can_follow_binlog(load: &Load<'_>, conn: &mut Conn) -> Result<bool, Failure> {
    let SubtaskContext { identity, subtask, .. } = load.context;
    let is_unfiltered = subtask.filters.is_empty()
        && subtask.expressions.is_empty()
        && !load.rules.transform.has_conditions()
        && load_selection(&load_rules_text(subtask)).is_none();
    let is_readable = identity.has_binlog()
        && identity.variable("binlog_format") == "ROW"
        && identity.can(Capability::ReadBinlog)
        && identity.can(Capability::ReadBinlogPosition)
        && unlogged_changes(identity).is_none();
    if !is_unfiltered || !is_readable {
        return Ok(false);
    }

    let message = "cannot read the binlog filters and the foreign keys of the source";
    let status = QUERY_TIMEOUT.run(message, read_binlog_status(conn)).await?.unwrap_or_default();
    let keys = QUERY_TIMEOUT.query(message, catalog::list_foreign_keys(conn)).await?;

    let state = load.ledger.lock();
    // The binlog lacks cascades, and the target repeats a cascade only if it has the source's foreign key. That needs a
    // child table that the load has created, and a parent table that is part of the load.
    let is_repeated = |child: &TableName, parent: &TableName| {
        state.tables.get(child).is_some_and(|table| table.entry.created_by_load)
            && state.tables.contains_key(parent)
            && !load.context.profile.lacks.contains(&Feature::ForeignKeys)
    };
    let loses_cascade = keys
        .iter()
        .any(|key| key.cascades && load.rules.migrates(&key.child) && !is_repeated(&key.child, &key.parent));
    Ok(status.do_db.is_empty() && status.ignore_db.is_empty() && !loses_cascade)
}

/// Copies the tables and finishes the load. Returns false if the load must continue in rounds instead.
pub(crate) async fn copy_from_one_snapshot(load: &Load<'_>) -> Result<bool, Failure> {
    let Load { context, ledger, rules, .. } = *load;
    let mut conn = connect_for_scan(&context.source).await?;
    let is_planned = !ledger.lock().header.snapshots.is_empty();
    let lookalikes = if is_planned {
        ledger.lock().tables.keys().filter(|name| rules.may_be_lookalike(name)).cloned().collect()
    } else {
        source_lookalikes(context, rules).await?
    };
    rules.set_loaded_lookalikes(lookalikes);

    let loops = LoopGuard::new(context);
    let wanted = |name: &TableName| loops.copies(rules, name);
    let nontransactional = list_nontransactional_tables(&mut conn, wanted).await?;
    let prefers_rounds = is_planned
        || !nontransactional.is_empty()
        || may_flush_behind_hidden_statement(context, &mut conn).await?;
    if prefers_rounds && can_follow_binlog(load, &mut conn).await? {
        return Ok(false);
    }

    let mut locked = BTreeSet::new();
    for (name, _) in nontransactional {
        // A lock would stop the application, so a table with a key is usually read while it changes. Only the tables
        // that cannot be read in ranges are locked.
        let model = parse_definition(&show_create(&mut conn, "TABLE", &name.quoted()).await?, &name)?;
        if TableShape::new(&model, model.identity_key().is_none()).method == ReadMethod::Locked {
            locked.insert(name);
        }
    }
    let lock = ReadLock::new(locked);

    // If the snapshot is refused or has to be closed, `failure` has the reason, and the copy may continue in rounds.
    // Any other error ends the attempt.
    load.throttle.wait().await;
    let failure = match Snapshot::open(context, context.subtask.mydumper.threads, wanted, &lock).await {
        Ok((snapshot, guard)) => {
            match copy_tables(load, snapshot, &guard, lock).await {
                Ok(true) => {
                    finish(load).await?;
                    return Ok(true);
                }
                Ok(false) => {}
                Err(failure) => {
                    let was_closed = guard.is_revoked() || load.throttle.is_history_too_long();
                    if !was_closed || load.attachment.failure().is_some() {
                        return Err(failure);
                    }
                }
            }
            if load.throttle.is_history_too_long() { history_too_long_error() } else { gave_way_error() }
        }
        Err(failure) if failure.error.is(Code::DumpLockRefused) || failure.error.is(Code::DumpFailed) => {
            failure
        }
        Err(failure) => return Err(failure),
    };

    let has_unlocked_tables = ledger.lock().tables.values().any(|table| table.entry.changes_during_read);
    if has_unlocked_tables || !can_follow_binlog(load, &mut conn).await? {
        return Err(failure);
    }
    info!(%failure, "continuing the copy in rounds");
    Ok(false)
}

/// Plans, creates, copies and indexes the tables. Returns false if the snapshot was closed before all rows were read.
async fn copy_tables(
    load: &Load<'_>,
    mut snapshot: Snapshot,
    guard: &SnapshotGuard,
    lock: ReadLock,
) -> Result<bool, Failure> {
    let Load { context, attachment, ledger, rules, .. } = *load;
    load.announce_snapshot(&snapshot);

    let mut plan = plan_tables(load, &mut snapshot, &lock).await?;
    plan.split_tables(&mut snapshot, ledger, None).await?;
    report_start_location(context, &ledger.lock().manifest());
    load.report_keeping_tables().await?;

    // A table is copied as soon as it is created, and indexed as soon as it is copied.
    let bytes: u64 =
        plan.tables.iter().map(|table| table.rows_estimate.saturating_mul(table.row_bytes)).sum();
    let plan = Arc::new(plan);
    let (created_sender, created_tables) = watch::channel(0);
    let ending = CancellationToken::new();
    let copied = CancellationToken::new();

    let copy = async {
        // Move the lock into this future, so that it is released with the snapshot and not after the index builds.
        let lock = lock;
        let copier = Copier { created_tables, ..load.copier(&lock, &ending) };
        let idle = tokio::select! {
            idle = guard.run(copier.run(snapshot.conns, &plan)) => idle?,
            () = load.throttle.wait_for_long_history(), if bytes > MAX_SHORT_SNAPSHOT_BYTES => None,
        };
        guard.close(idle.unwrap_or_default()).await?;
        copied.cancel();
        attachment.drain().await.map_err(|e| target_error(context, &e))
    };

    let ddl = async {
        create_tables(context, attachment, &plan, rules, |count| _ = created_sender.send_replace(count))
            .await?;
        // Indexes wait until all tables exist, because both steps use the same extra connections.
        load.indexes.run(&copied).await
    };

    tokio::try_join!(Box::pin(copy), Box::pin(ddl))?;
    Ok(ledger.lock().incomplete().next().is_none())
}

/// Returns the tables that remain to be read from the snapshot, and stores the manifest.
async fn plan_tables(load: &Load<'_>, snapshot: &mut Snapshot, lock: &ReadLock) -> Result<LoadPlan, Failure> {
    let Load { context, ledger, rules, .. } = *load;
    let all = list_tables(&mut snapshot.conns[0]).await?;
    snapshot.fingerprints.verify_none_dropped(&all)?;
    let SourceTables { copied, writers } = SourceTables::select(context, rules, all)?;
    let mut plan = LoadPlan::from_snapshot(snapshot, rules, &copied, copied.len()).await?;
    read_databases(&mut snapshot.conns[0], rules, &mut plan).await?;

    for table in &mut plan.tables {
        table.changes_during_read =
            table.model().engine.as_deref().is_some_and(becomes_innodb) && !lock.covers(&table.source);
        table.must_finish = true;
    }

    let now = SnapshotPoint::new(context, &snapshot.location).point;
    let is_unchanged = !now.at.position.is_none()
        && unlogged_changes(&context.identity).is_none()
        && ledger.lock().header.snapshots.first().is_some_and(|first| first.point == now);
    if !is_unchanged {
        discard_copy(load).await?;
        add_tables(load, rules, &plan, &writers, &snapshot.location).await?;
        ledger.store().await?;
    }

    for table in &plan.tables {
        let describe = || {
            ledger.lock().table_mut(&table.source).map(|state| {
                state.entry.changes_during_read = table.changes_during_read;
                state.set_definition(table.model(), rules);
                state.invalid_ranges_reason()
            })
        };
        if let Some(reason) = describe()? {
            ledger.reset(&table.source, reason)?;
            describe()?;
        }
    }

    ledger.empty_tables().await?;
    plan.assign_chunks(ledger)?;
    plan.tables.retain(|table| !table.chunks.is_empty());
    plan.tables.sort_by_key(|table| !lock.covers(&table.source));
    Ok(plan)
}

/// Removes what earlier attempts have copied from another state of the source.
async fn discard_copy(load: &Load<'_>) -> Result<(), Failure> {
    let entries = load.ledger.lock().manifest().tables;
    for entry in entries.iter().filter(|entry| !entry.dropped) {
        load.ledger
            .reset(&entry.source(), "the source may have changed, and the task cannot follow its binlog")?;
    }
    if !entries.is_empty() {
        load.ledger.empty_tables().await?;
    }

    let created =
        Vec::from_iter(entries.iter().filter(|entry| entry.created_by_load && entry.may_empty).cloned());
    if !created.is_empty() {
        // Add the deferred indexes first, because a table that may not be dropped would otherwise lack them for good.
        // The tables are empty, so this is quick.
        load.indexes.build(|_| true).await?;
        let source_of =
            |entry: &ManifestTable| Some(StoredTable::from_create(&entry.source(), entry.create.clone()));
        let sources = Vec::from_iter(created.iter().map(source_of));
        let permits = Box::pin(dropping_permits(load.context, &created, &sources)).await?;
        for (entry, permit) in created.iter().zip(permits) {
            match permit {
                Ok(permit) => drop_table(load.context, load.attachment, &permit).await?,
                Err(obstacle) => {
                    info!(table = %entry.target(), %obstacle, "keeping the definition of an emptied table")
                }
            }
        }
    }

    for entry in &entries {
        load.ledger.remove(&entry.source());
    }
    load.ledger.lock().header.tables.clear();
    Ok(())
}

/// Marks the load as finished, and stores the position from which another task mode can follow it.
async fn finish(load: &Load<'_>) -> Result<(), Failure> {
    let Load { context, attachment, .. } = *load;
    let mut manifest = load.ledger.lock().manifest();
    if manifest.tables.iter().any(|table| table.changes_during_read) {
        manifest.record_copy_end(SnapshotPoint::new(context, &end_of_binlog(context).await?));
        report_start_location(context, &manifest);
    }

    load.ledger.compact().await?;
    load.complete_target().await?;
    let start = first_checkpoint(context, attachment, &manifest).await?;
    attachment.finish_load(start).await.map_err(|e| target_error(context, &e))?;
    info!("load finished");
    Ok(())
}
