//! Finds the target tables that may differ from the source after a binlog operator.
use std::collections::BTreeSet;

use dm_proto::worker::OperatorKind;
use dm_schema::{TableName, ddl::DdlKind};
use dm_target::{DdlStep, TxnId};
use dm_worker_core::{
    rules::{OnlineDdlRole, Rules},
    tables::TableRegistry,
    transaction::Transaction,
    verification::{ALL_TABLES, TableEvent},
};
use dm_worker_db::failure::Failure;

/// Returns a risk for each table of the transaction and of the user's `steps`, or for all tables if the
/// transaction's tables are unknown.
pub(super) async fn operator_risks(
    tables: &mut TableRegistry,
    kind: OperatorKind,
    txn: &TxnId,
    transaction: &Transaction,
    steps: &[DdlStep],
) -> Result<Vec<TableEvent>, Failure> {
    let reason = match kind {
        OperatorKind::OperatorInject => format!("statements were injected before transaction {txn}"),
        OperatorKind::OperatorReplace => format!("transaction {txn} was replaced"),
        OperatorKind::OperatorOverwrite => format!("transaction {txn} overwrote conflicting rows"),
        OperatorKind::OperatorSkip | OperatorKind::OperatorSkipStatements | OperatorKind::OperatorInvalid => {
            format!("transaction {txn} was skipped")
        }
    };
    let Some(mut targets) = target_tables(&tables.tracker.rules, transaction) else {
        return Ok(vec![TableEvent::Risk(ALL_TABLES.clone(), reason)]);
    };

    if kind == OperatorKind::OperatorOverwrite {
        // A conflict shows that something else has written to the target, possibly to other rows too. So every table of
        // the transaction is at risk.
        for map in transaction.events.table_maps() {
            let source = TableName::new(map.schema_lossy(), map.table_lossy());
            targets.extend(tables.tracker.rules.target_of(&source)?);
        }
    }
    if !transaction.skipped_tables.is_empty() {
        // The binlog lacks the rows that foreign key actions have changed, so all tables that a cascade can reach are
        // at risk too.
        let keys = tables.servers.target.foreign_keys().await?;
        let mut parents: Vec<TableName> = targets.iter().map(TableName::folded).collect();
        while let Some(table) = parents.pop() {
            for key in keys.iter().filter(|key| key.cascades && key.parent.folded() == table) {
                if targets.insert(key.child.clone()) {
                    parents.push(key.child.folded());
                }
            }
        }
    }

    let objects = steps.iter().flat_map(|step| &step.objects);
    targets.extend(objects.filter_map(|object| Some(TableName::new(&object.schema, object.table.as_ref()?))));
    Ok(targets.into_iter().map(|table| TableEvent::Risk(table, reason.clone())).collect())
}

/// Returns the target tables of a transaction's statement and skipped rows, or `None` if they are unknown.
fn target_tables(rules: &Rules, transaction: &Transaction) -> Option<BTreeSet<TableName>> {
    if transaction.skipped_unknown_tables {
        return None;
    }
    let mut sources: Vec<&TableName> = transaction.skipped_tables.iter().collect();
    for part in transaction.ddl.iter().flat_map(|ddl| &ddl.statements) {
        match part.kind {
            DdlKind::CreateDatabase
            | DdlKind::AlterDatabase
            | DdlKind::Skip(_)
            | DdlKind::Savepoint
            | DdlKind::Xa(_) => {}
            // A statement can write to any table through a trigger or a function.
            DdlKind::StatementDml => return None,
            _ if part.tables.is_empty() => return None,
            _ => sources.extend(&part.tables),
        }
    }

    let mut targets = BTreeSet::new();
    for source in &sources {
        targets.extend(rules.target_of(source).ok()?);
    }

    let alters_shadow_table = targets.is_empty()
        && transaction.ddl.is_some()
        && sources.iter().any(|table| rules.online_ddl_role(table) != OnlineDdlRole::Ordinary);
    if alters_shadow_table || targets.iter().any(TableName::is_schema) {
        return None;
    }
    Some(targets)
}
