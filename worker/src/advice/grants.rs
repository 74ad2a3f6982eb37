//! The GRANT statements that restore the privileges of a running task.
use std::{collections::BTreeSet, sync::Arc};

use dm_proto::{
    config::{SourceConfig, SubtaskConfig},
    error::Scope,
};
use dm_schema::TableName;
use dm_worker_core::{guards::visibility::read_grants, rules::Rules};
use dm_worker_db::{
    connection::SharedConnection, failure::Failure, privileges::Grants, source::SourceCatalog,
};

use super::routed_tables;

const TABLE_PRIVILEGES: [&str; 9] =
    ["SELECT", "INSERT", "UPDATE", "DELETE", "CREATE", "ALTER", "DROP", "INDEX", "REFERENCES"];
const META_PRIVILEGES: [&str; 5] = ["SELECT", "INSERT", "UPDATE", "DELETE", "CREATE"];
/// The global privileges on the source, each followed by its name in MariaDB.
const REPLICATION_PRIVILEGES: [[&str; 2]; 2] =
    [["REPLICATION SLAVE", "REPLICATION REPLICA"], ["REPLICATION CLIENT", "BINLOG MONITOR"]];
/// If more statements are needed, the next failure lists them.
const MAX_STATEMENTS: usize = 20;

/// Returns the advice for the account on the server that `scope` names, or `None` if it has the usual privileges.
pub async fn advise(
    scope: Scope,
    source: &Arc<SourceConfig>,
    subtask: &SubtaskConfig,
) -> Result<Option<String>, Failure> {
    let on_source = scope == Scope::Upstream;
    let server = if on_source { &source.from } else { &subtask.target };
    let grants = read_grants(&mut SharedConnection::new(server.clone()), scope).await?;
    let (rules, mut catalog) = (Rules::new(subtask)?, SourceCatalog::new(Arc::clone(source)));
    let tables = routed_tables(&mut catalog, &rules).await?;
    let mut statements = BTreeSet::new();
    if on_source {
        let missing = REPLICATION_PRIVILEGES.iter().filter(|names| !grants.has_global(names.as_slice()));
        statements.extend(missing.map(|[name, _]| grants.grant_globally(&[name]) + ";"));
        statements.extend(tables.iter().filter_map(|(table, _)| grant_for(&grants, table, &["SELECT"])));
    } else {
        statements
            .extend(tables.iter().filter_map(|(_, table)| grant_for(&grants, table, &TABLE_PRIVILEGES)));
        statements.extend(grant_for(
            &grants,
            &TableName::schema_only(&subtask.meta_schema),
            &META_PRIVILEGES,
        ));
    }
    let sql = statements.into_iter().take(MAX_STATEMENTS).collect::<Vec<_>>().join(" ");
    Ok((!sql.is_empty()).then(|| match on_source {
        true => format!("Run \"{sql}\" on the source, then run `resume-task`."),
        false => format!("Run \"{sql}\" on the target, then run `resume-task`."),
    }))
}

/// Returns the statement that grants, for the database of `table`, those of `needed` that the account lacks.
fn grant_for(grants: &Grants, table: &TableName, needed: &[&str]) -> Option<String> {
    let missing: Vec<&str> =
        needed.iter().copied().filter(|name| !grants.has_on_table(table, &[name])).collect();
    (!missing.is_empty()).then(|| grants.grant_on_schema(&missing, &table.schema) + ";")
}
