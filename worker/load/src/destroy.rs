//! The statements with which the load destroys rows of a target table. Each takes a permit.
use dm_schema::TableName;
use dm_table_state::{
    Action, Consent, Obstacle, Permit, TableFacts,
    action::{DropTable, Empty},
};
use dm_target::{Attachment, DdlClass, DdlStep};
use dm_worker_core::{
    checkpoint::StoredTable,
    context::SubtaskContext,
    tables::{check_definitions, read_history, record_replaced_tables},
};
use dm_worker_db::{catalog::Occupancy, failure::Failure};

use crate::{errors::ddl_error, manifest::ManifestTable, target_queries::target_occupancies};

/// Returns the facts that the manifest has about a table.
pub(crate) fn stored_facts(entry: &ManifestTable) -> TableFacts {
    let mut facts = TableFacts::new(&entry.target());
    facts.add_if(!entry.may_empty, Obstacle::RowsBeforeLoad);
    facts
}

/// Returns the current facts about tables of the load, in order.
async fn current_facts(
    context: &SubtaskContext,
    entries: &[ManifestTable],
) -> Result<Vec<TableFacts>, Failure> {
    // Another task may have begun to write to a table since the load found it empty, so read the history again.
    read_history(context).await?;
    let targets = Vec::from_iter(entries.iter().map(ManifestTable::target));
    let found = target_occupancies(context, &Vec::from_iter(&targets)).await?;

    let history = context.status.verification.history.lock();
    let mut all_facts = Vec::new();
    for (entry, occupancy) in entries.iter().zip(found) {
        let mut facts = stored_facts(entry);
        facts.is_empty = occupancy != Occupancy::HasRows;
        facts.extend(history.other_tasks.get(&facts.table().folded()).cloned().map(Obstacle::OtherTask));
        all_facts.push(facts);
    }
    Ok(all_facts)
}

fn permits<A: Action>(facts: &[TableFacts]) -> Vec<Result<Permit<A>, Obstacle>> {
    facts.iter().map(|facts| facts.permit(Consent::Load)).collect()
}

/// Returns for each table of the load the permit to empty it, or the obstacle.
pub(crate) async fn emptying_permits(
    context: &SubtaskContext,
    entries: &[ManifestTable],
) -> Result<Vec<Result<Permit<Empty>, Obstacle>>, Failure> {
    Ok(permits(&current_facts(context, entries).await?))
}

/// Returns for each table of the load the permit to drop it, or the obstacle. `sources` has the definitions from which
/// the tables were created, as far as the ledger may have no record of them.
pub(crate) async fn dropping_permits(
    context: &SubtaskContext,
    entries: &[ManifestTable],
    sources: &[Option<StoredTable>],
) -> Result<Vec<Result<Permit<DropTable>, Obstacle>>, Failure> {
    let mut facts = current_facts(context, entries).await?;

    let mut tracked = Vec::new();
    for (index, entry) in entries.iter().enumerate() {
        tracked.push((entry.target(), sources.get(index).and_then(Option::as_ref)));
    }
    check_definitions(context, &tracked).await?;

    context.status.verification.read(|ledger| {
        for facts in &mut facts {
            let change = ledger.foreign_definition(facts.table()).map(str::to_owned);
            facts.extend(change.map(Obstacle::ForeignDefinition));
        }
    });
    Ok(permits(&facts))
}

/// Truncates a table, after all batches have been applied.
pub(crate) async fn truncate_table(
    context: &SubtaskContext,
    attachment: &Attachment,
    permit: &Permit<Empty>,
) -> Result<(), Failure> {
    let table = permit.table();
    let truncated = attachment.execute_ddl(repeatable_step("TRUNCATE TABLE", table)).await;
    truncated.map_err(|e| ddl_error(context, &e, format!("cannot empty table {table} on the target")))
}

/// Drops a table, so that it can be created with another definition.
pub(crate) async fn drop_table(
    context: &SubtaskContext,
    attachment: &Attachment,
    permit: &Permit<DropTable>,
) -> Result<(), Failure> {
    let table = permit.table();
    let dropped = attachment.execute_ddl(repeatable_step("DROP TABLE IF EXISTS", table)).await;
    dropped.map_err(|e| ddl_error(context, &e, format!("cannot drop {table} on the target")))?;
    record_replaced_tables(context, std::slice::from_ref(table)).await
}

fn repeatable_step(verb: &str, table: &TableName) -> DdlStep {
    DdlStep {
        txn: None,
        ordinal: 0,
        last: false,
        sql: format!("{verb} {}", table.quoted()).into_bytes(),
        class: DdlClass::Repeatable,
        objects: Vec::new(),
        session: vec!["SET SESSION foreign_key_checks = 0".to_owned()],
        concurrent: false,
    }
}
