//! Which tables a source has now, and where a task writes them. Nothing is changed.
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
    worker::{TableTarget, TablesRequest, TablesResponse},
};
use dm_schema::TableName;

use super::{items::DEADLINE, subtask};
use crate::{
    catalog,
    failure::{Failure, from_mysql},
    rules::Rules,
    source,
};

/// What is wrong is in the answer.
pub async fn run(request: &TablesRequest) -> TablesResponse {
    let listed = match tokio::time::timeout(DEADLINE, list(request)).await {
        Ok(listed) => listed,
        Err(_) => {
            let message =
                format!("source {} gave no list of its tables within {DEADLINE:?}", request.source_id);
            Err(Failure::new(Code::CheckOpenDatabase, message))
        }
    };
    listed
        .unwrap_or_else(|failure| TablesResponse { error: Some(failure.error.into()), ..Default::default() })
}

async fn list(request: &TablesRequest) -> Result<TablesResponse, Failure> {
    let source = SourceConfig::parse(&request.source_config)?;
    let rules = match request.task_config.as_str() {
        "" => None,
        task => Some(Rules::new(&subtask(task, &request.source_id)?.0.with_source(&source))?),
    };
    let mut conn = source::connect(&source).await?;
    let unlisted = |e| from_mysql(&e, Scope::Upstream, "fail to list the source's tables");
    let schemas: Vec<String> = catalog::list_user_databases(&mut conn).await.map_err(unlisted)?;
    let mut names = catalog::list_user_tables(&mut conn).await.map_err(unlisted)?;
    // Everything is read; a connection that does not close in order closes all the same.
    let _ = conn.disconnect().await;
    names.sort();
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
