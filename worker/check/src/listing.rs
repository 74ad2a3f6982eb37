//! Lists the tables of a source, and the target tables to which a task routes them.
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
    worker::{TableTarget, TablesRequest, TablesResponse},
};
use dm_schema::TableName;
use dm_worker_core::{checkpoint::read_lookalikes, rules::Rules};
use dm_worker_db::{
    catalog,
    failure::{Failure, from_mysql},
    source,
};
use futures::future::BoxFuture;

use crate::{items::PRE_CHECK_TIMEOUT, task_file::parse_subtasks};

/// Handles a request to list a source's tables, with a timeout. An error is returned inside the response.
pub fn list_source_tables(request: &TablesRequest) -> BoxFuture<'_, TablesResponse> {
    Box::pin(async move {
        let listed = match tokio::time::timeout(PRE_CHECK_TIMEOUT, query_table_routes(request)).await {
            Ok(listed) => listed,
            Err(_) => {
                let message = format!(
                    "cannot list the tables of source {}: timed out after {PRE_CHECK_TIMEOUT:?}",
                    request.source_id
                );
                Err(Failure::new(Code::CheckOpenDatabase, message)
                    .workaround("Check that the source is reachable and not overloaded, then retry."))
            }
        };

        listed.unwrap_or_else(|failure| TablesResponse {
            error: Some(failure.error.into()),
            ..Default::default()
        })
    })
}

/// Lists the source's databases and tables. If the request has a task, returns only the migrated tables, with
/// their target names.
async fn query_table_routes(request: &TablesRequest) -> Result<TablesResponse, Failure> {
    let source = SourceConfig::parse(&request.source_config)?;
    let subtask = match request.task_config.as_str() {
        "" => None,
        task => Some(parse_subtasks(task, &request.source_id)?.own.with_source(&source)),
    };
    let rules = subtask.as_ref().map(Rules::new).transpose()?;

    let mut conn = source::connect(&source).await?;
    let failed = |e| from_mysql(&e, Scope::Upstream, "cannot list the source's tables");
    let schemas: Vec<String> = catalog::list_user_databases(&mut conn).await.map_err(failed)?;
    let mut names = catalog::list_user_tables(&mut conn).await.map_err(failed)?;
    // Nothing was written, so an error while disconnecting does not matter.
    let _ = conn.disconnect().await;

    names.sort();
    if let (Some(rules), Some(subtask)) = (&rules, &subtask) {
        read_lookalikes(rules, subtask, &names).await?;
    }

    let mut tables = Vec::new();
    for TableName { schema, table } in names {
        let target = match &rules {
            None => Some(TableName::new("", "")),
            Some(rules) => rules.target_of(&TableName::new(&schema, &table))?,
        };
        let Some(target) = target else { continue };
        tables.push(TableTarget { schema, table, target_schema: target.schema, target_table: target.table });
    }
    Ok(TablesResponse { schemas, tables, error: None })
}
