//! The GRANT statements that restore the privileges of a running task.
use std::sync::Arc;

use dm_proto::{
    config::{SourceConfig, SubtaskConfig},
    error::Scope,
};
use dm_schema::TableName;
use dm_worker_core::rules::Rules;
use dm_worker_db::{
    connection,
    failure::{Failure, from_mysql, server_role},
    server::{Capability, MissingPrivileges, ServerInfo},
    source::SourceCatalog,
};

use super::routed_tables;

/// The most GRANT statements in one piece of advice. If more are needed, the next failure lists the rest.
const MAX_STATEMENTS: usize = 20;

/// Returns the advice for the account on the server that `scope` names, or `None` if it has the usual privileges.
pub(super) async fn advise(
    scope: Scope,
    source: &Arc<SourceConfig>,
    subtask: &SubtaskConfig,
) -> Result<Option<String>, Failure> {
    let on_source = scope == Scope::Upstream;
    let server = if on_source { &source.from } else { &subtask.target };
    let mut conn = connection::connect(server, scope, &format!("the {}", server_role(scope))).await?;
    let info = ServerInfo::read(&mut conn)
        .await
        .map_err(|e| from_mysql(&e, scope, "cannot read the account's grants"))?;

    let rules = Rules::new(subtask)?;
    let mut catalog = SourceCatalog::new(Arc::clone(source));
    let tables = routed_tables(&mut catalog, &rules).await?;

    let mut missing = MissingPrivileges::new(&info);
    if on_source {
        missing.require(Capability::ReadBinlog);
        for (table, _) in &tables {
            missing.require_on(Capability::ReadRows, table);
        }
    } else {
        missing.require_on(Capability::WriteRows, &TableName::schema_only(&subtask.meta_schema));
        for (_, table) in &tables {
            missing.require_on(Capability::WriteRows, table);
            missing.require_on(Capability::ChangeTables, table);
        }
    }

    let statements = missing.into_statements().into_iter().take(MAX_STATEMENTS);
    let sql = Vec::from_iter(statements.map(|statement| statement + ";")).join(" ");
    if sql.is_empty() {
        return Ok(None);
    }

    Ok(Some(if on_source {
        format!("Run \"{sql}\" on the source, then run `resume-task`.")
    } else {
        format!("Run \"{sql}\" on the target, then run `resume-task`.")
    }))
}
