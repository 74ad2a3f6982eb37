//! Stores the new side's table definitions for the task that will read its binlog.
use dm_worker_core::checkpoint::StartDefinitions;
use dm_worker_db::{catalog, failure::Failure};

use super::state::Steps;
use crate::{gate::Gate, statement_counts::StatementCounts, topology::Side};

/// Stores the definitions unless they are current. The first call precedes the pause, so the second rarely has work.
pub(super) async fn store_definitions(steps: &mut Steps) -> Result<(), Failure> {
    if steps.topology.options.reverse {
        let shared = &*steps;
        steps.definitions_stored_at =
            shared.on_each(Side::New, |gate, _| Box::pin(store_on(shared, gate))).await?;
    }
    Ok(())
}

async fn store_on(steps: &Steps, gate: &Gate) -> Result<StatementCounts, Failure> {
    let action = "store the table definitions";
    let link = &gate.pool[0];
    let topology = &steps.topology;
    let cutover = &topology.cutover;

    let stores: Vec<StartDefinitions> = if topology.options.back {
        vec![StartDefinitions::new(topology.meta_schema(), &cutover.task, gate.key())]
    } else {
        cutover
            .reverse_tasks
            .iter()
            .map(|task| StartDefinitions::new(topology.meta_schema(), task, &cutover.reverse_source))
            .collect()
    };

    let stored_at = steps.definitions_stored_at.get(gate.key());
    if stored_at.is_none() {
        link.execute(action, &Vec::from_iter(stores.iter().flat_map(StartDefinitions::create_sql))).await?;
    }

    // Unchanged counts show that no DDL has run since the definitions were stored.
    let counts = StatementCounts::read_table_changes(link).await?;
    if stored_at == Some(&counts) {
        return Ok(counts);
    }

    let schemas = steps.survey(gate.key())?.schemas.clone();
    let reading = link.call(action, |conn| {
        Box::pin(async move {
            let mut tables = catalog::list_user_tables(conn).await?;
            tables.retain(|table| schemas.contains(&table.schema));
            let results =
                catalog::query_each_table(conn, &Vec::from_iter(&tables), catalog::show_create_table_sql)
                    .await?;
            let definitions = results.into_iter().map(catalog::definition_from_result);
            Ok(Vec::from_iter(
                tables.into_iter().zip(definitions).filter_map(|(table, create)| Some((table, create?))),
            ))
        })
    });
    let definitions = reading.await?;

    for store in stores {
        for statement in store.store_sql(&definitions) {
            link.execute(action, &[statement]).await?;
        }
    }
    Ok(counts)
}
