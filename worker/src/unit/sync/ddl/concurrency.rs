//! DDL that is executed while rows of other tables go on.
use dm_schema::{TableName, ddl::DdlKind};

use super::plan::Plan;
use crate::{
    failure::Failure,
    rules::{Online, Rules},
    transaction::assembler::Statement,
    unit::sync::tables::{
        names::lower,
        registry::Tables,
        stored::{PendingDdl, StoredTable},
    },
};

/// The tables of the target, in lower case, that a DDL has to do with, where it may be executed while rows of all others
/// go on; `None`: everything waits for it.
pub async fn affected_tables(tables: &mut Tables, plan: &Plan) -> Result<Option<Vec<TableName>>, Failure> {
    let alone = !plan.steps.is_empty() && plan.steps.iter().all(|s| s.beside && !s.objects.is_empty());
    if !alone {
        return Ok(None);
    }
    let mut targets = Vec::new();
    for object in plan.steps.iter().flat_map(|s| &s.objects) {
        let Some(table) = &object.table else { return Ok(None) };
        targets.push(TableName::new(&object.schema, table));
    }
    let connected = tables.connected(&targets).await?;
    Ok(covers(&tables.catalog.rules, &connected, &plan.pending)?.then_some(connected))
}

/// Nothing of a statement is replicated, whatever the definitions are.
pub fn is_excluded(rules: &Rules, statement: &Statement) -> Result<bool, Failure> {
    for part in &statement.statements {
        if matches!(part.kind, DdlKind::Skip(_)) {
            continue;
        }
        if part.tables.is_empty() {
            return Ok(false);
        }
        for name in part.tables.iter().chain(part.new_name.as_ref().map(|n| &n.name)) {
            let online = rules.online(name) != Online::No;
            if online || rules.target_of(name)?.is_some() {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Whether all that a DDL leaves is about tables that wait for it, or that have no rows at the target.
fn covers(rules: &Rules, targets: &[TableName], pending: &PendingDdl) -> Result<bool, Failure> {
    let gone = pending.gone.iter().map(|(schema, table)| TableName::new(schema, table));
    for name in pending.after.iter().map(StoredTable::name).chain(gone) {
        let waits = match rules.target_of(&name)? {
            Some(target) => targets.contains(&lower(&target)),
            None => true,
        };
        if !waits && rules.online(&name) == Online::No {
            return Ok(false);
        }
    }
    Ok(true)
}
