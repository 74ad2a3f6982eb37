//! Decides whether a DDL statement can run concurrently with the row changes of other tables.
use dm_schema::{TableName, ddl::DdlKind};
use dm_worker_core::{
    checkpoint::stored::{PendingDdl, StoredTable},
    rules::{OnlineDdlRole, Rules},
    tables::registry::TableRegistry,
    transaction::assembler::Statement,
};
use dm_worker_db::failure::Failure;

use super::plan::Plan;

/// Returns the lower-case names of the target tables whose rows must wait for the plan, including tables
/// connected by foreign keys. Returns `None` if all tables must wait.
pub async fn affected_tables(
    tables: &mut TableRegistry,
    plan: &Plan,
) -> Result<Option<Vec<TableName>>, Failure> {
    let is_single_table =
        !plan.steps.is_empty() && plan.steps.iter().all(|s| s.concurrent && !s.objects.is_empty());
    if !is_single_table {
        return Ok(None);
    }
    tables_of_plan(tables, plan).await
}

/// Returns the target tables whose cached definitions are outdated after a CREATE TABLE without foreign keys. Returns
/// `None` for any other plan, which outdates all.
pub async fn tables_outdated_by_creation(
    tables: &mut TableRegistry,
    plan: &Plan,
) -> Result<Option<Vec<TableName>>, Failure> {
    let [step] = plan.steps.as_slice() else { return Ok(None) };
    let sql = String::from_utf8_lossy(&step.sql).to_ascii_uppercase();
    if !sql.starts_with("CREATE TABLE") || sql.contains("REFERENCES") || step.objects.is_empty() {
        return Ok(None);
    }
    Ok(tables_of_plan(tables, plan).await?.filter(|connected| connected.len() == 1))
}

async fn tables_of_plan(tables: &mut TableRegistry, plan: &Plan) -> Result<Option<Vec<TableName>>, Failure> {
    let mut targets = Vec::new();
    for object in plan.steps.iter().flat_map(|s| &s.objects) {
        let Some(table) = &object.table else { return Ok(None) };
        targets.push(TableName::new(&object.schema, table));
    }
    let connected = tables.connected_tables(&targets).await?;
    Ok(changes_only_tables(&tables.tracker.rules, &connected, &plan.pending)?.then_some(connected))
}

/// Returns whether no part of a statement is replicated, regardless of the table definitions.
pub fn is_excluded(rules: &Rules, statement: &Statement) -> Result<bool, Failure> {
    for part in &statement.statements {
        if matches!(part.kind, DdlKind::Skip(_)) {
            continue;
        }
        if part.tables.is_empty() {
            return Ok(false);
        }
        for name in part.tables.iter().chain(part.new_name.as_ref().map(|n| &n.name)) {
            let online = rules.online_ddl_role(name) != OnlineDdlRole::Ordinary;
            if online || rules.target_of(name)?.is_some() {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Returns whether every definition that `pending` changes belongs to a table that is routed to one of
/// `targets` or is not replicated.
fn changes_only_tables(rules: &Rules, targets: &[TableName], pending: &PendingDdl) -> Result<bool, Failure> {
    let gone = pending.gone.iter().map(|(schema, table)| TableName::new(schema, table));
    for name in pending.after.iter().map(StoredTable::name).chain(gone) {
        let waits = match rules.target_of(&name)? {
            Some(target) => targets.contains(&target.folded()),
            None => true,
        };
        if !waits && rules.online_ddl_role(&name) == OnlineDdlRole::Ordinary {
            return Ok(false);
        }
    }
    Ok(true)
}
