//! Lists the state of each table of a subtask on request. It reads only what the load, the sync and the verification
//! record anyway, so it costs them nothing and queries no database.
use std::collections::BTreeMap;

use dm_proto::{
    UnitKind,
    config::SubtaskConfig,
    pb::{TableSource, TableStage, TableStatus},
    tables::keep_first_tables,
    worker::{SubtaskTablesRequest, SubtaskTablesResponse},
};
use dm_schema::TableName;
use dm_table_state::{Ledger, TableState};
use dm_worker_db::failure::Failure;

use crate::{
    context::Process,
    rules::Rules,
    status::{SubtaskStatus, describe_difference},
};

/// How much of a target table a load has copied.
#[derive(Default)]
struct CopyProgress {
    rows: u64,
    estimated_rows: u64,
    is_unfinished: bool,
}

/// Returns the first tables of a subtask in the requested order.
pub fn list_subtask_tables(process: &Process, request: &SubtaskTablesRequest) -> SubtaskTablesResponse {
    let SubtaskTablesRequest { source_id, task, .. } = request;
    let mut source = TableSource { source: source_id.clone(), ..TableSource::default() };
    let status = process.statuses.subtasks(source_id).into_iter().find(|status| status.task() == task);
    let origin = status.as_ref().and_then(|status| status.table_list.origin());
    let (Some(status), Some(origin)) = (status, origin) else {
        source.error =
            "the task has not connected to its servers since its worker took the source".to_owned();
        return SubtaskTablesResponse { source: Some(source), ..SubtaskTablesResponse::default() };
    };
    source.source_version = origin.source_version;
    source.target_version = origin.target_version;

    let mut tables = describe_tables(&status, &origin.subtask).unwrap_or_else(|failure| {
        source.error.clone_from(&failure.error.message);
        BTreeMap::new()
    });
    if tables.is_empty()
        && source.error.is_empty()
        && status.verification.read(|ledger| ledger.tables.is_none())
    {
        source.error = "the task has not listed its tables yet".to_owned();
    }

    let changes = process.metrics.sync.applied_changes(task, source_id);
    source.counted_since_ms = changes.since_ms;
    for (name, [inserts, updates, deletes]) in changes.by_target {
        if let Some(table) = tables.get_mut(&name) {
            table.inserts = inserts;
            table.updates = updates;
            table.deletes = deletes;
        }
    }

    let total = tables.len() as u64;
    let filter = request.filter.to_lowercase();
    let mut tables =
        Vec::from_iter(tables.into_values().filter(|t| t.table.to_lowercase().contains(&filter)));
    let matching = tables.len() as u64;
    keep_first_tables(&mut tables, request.order(), request.descending, request.limit as usize);
    SubtaskTablesResponse { source: Some(source), tables, matching, total }
}

/// Returns the tables by their names on the target, without their counts of changes.
fn describe_tables(
    status: &SubtaskStatus,
    subtask: &SubtaskConfig,
) -> Result<BTreeMap<TableName, TableStatus>, Failure> {
    let copies = copy_progress(status, subtask)?;
    let is_loading = status.unit().is_some_and(UnitKind::copies_tables);
    let entry = |name: &TableName| TableStatus {
        source: status.source_id().to_owned(),
        table: format!("{}.{}", name.schema, name.table),
        stage: TableStage::TableUnverified.into(),
        ..TableStatus::default()
    };

    let listed = status.verification.read(|ledger| {
        let names = ledger.tables.as_ref()?;
        Some(BTreeMap::from_iter(
            names.iter().map(|name| (name.clone(), with_verification(entry(name), ledger, name))),
        ))
    });
    // The ledger lists the tables only after the first load, and does not know those that a later load is adding.
    // Otherwise its list is current, whereas a load's list still has the tables that were dropped since.
    let adds_copied_tables = listed.is_none() || is_loading;
    let mut tables = listed.unwrap_or_default();

    for (name, copy) in copies {
        if adds_copied_tables {
            tables.entry(name.clone()).or_insert_with(|| entry(&name));
        }
        let Some(table) = tables.get_mut(&name) else { continue };

        table.rows_copied = Some(copy.rows);
        if copy.is_unfinished {
            table.set_stage(if copy.rows == 0 { TableStage::TableWaiting } else { TableStage::TableCopying });
            table.reason.clear();
            table.estimated_rows = Some(copy.estimated_rows);
        }
    }
    Ok(tables)
}

/// Returns the progress of the running load, and the results of the finished ones.
fn copy_progress(
    status: &SubtaskStatus,
    subtask: &SubtaskConfig,
) -> Result<BTreeMap<TableName, CopyProgress>, Failure> {
    let finished = status.table_list.copied_rows().into_iter();
    let mut copies = BTreeMap::from_iter(
        finished.map(|(name, rows)| (name, CopyProgress { rows, ..CopyProgress::default() })),
    );
    if status.unit() == Some(UnitKind::Sync) {
        return Ok(copies);
    }

    let rules = Rules::new(subtask)?.with_lookalikes(&status.lookalikes);
    let mut running: BTreeMap<TableName, CopyProgress> = BTreeMap::new();
    for table in status.loaded_tables() {
        // The load itself reports an ambiguous route.
        let Ok(Some(target)) = rules.load_target_of(&TableName::new(table.schema, table.table)) else {
            continue;
        };
        let copy = running.entry(target).or_default();
        copy.rows += table.rows_done;
        copy.estimated_rows += table.rows_total;
        copy.is_unfinished |= !table.finished;
    }
    copies.append(&mut running);
    Ok(copies)
}

fn with_verification(table: TableStatus, ledger: &Ledger, name: &TableName) -> TableStatus {
    let (stage, reason) = match (ledger.state_of(name), ledger.uncompared_reason(name)) {
        (TableState::Different, _) => (TableStage::TableDifferent, describe_difference(ledger, name)),
        (TableState::Outdated(reason), _) if ledger.is_healing(name) => {
            (TableStage::TableHealing, reason.to_owned())
        }
        (TableState::Outdated(reason), _) => (TableStage::TableOutdated, reason.to_owned()),
        _ if ledger.is_acknowledged(name) => (TableStage::TableAcknowledged, String::new()),
        (_, Some(reason)) => (TableStage::TableNotCompared, reason.to_owned()),
        (TableState::NeverVerified, None) => (TableStage::TableUnverified, String::new()),
        (TableState::VerifiedAt(_), None) => (TableStage::TableVerified, String::new()),
    };
    TableStatus {
        stage: stage.into(),
        reason,
        verified_at_ms: ledger.last_equal_at_ms(name).unwrap_or(0),
        ..table
    }
}
