//! Pre-check of the source privileges that only some loads need.
use std::collections::BTreeSet;

use dm_binlog::Flavor;
use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::{TableName, becomes_innodb};
use dm_worker_core::{
    guards::{format_name_list, visibility::MAX_ADVISED_GRANTS},
    rules::Rules,
};
use dm_worker_db::{
    catalog,
    failure::{Failure, from_mysql},
    server::{Capability, ServerInfo},
};
use mysql_async::Conn;

use crate::items::CheckItems;

const ITEM: &str = "dump_privilege";

/// Reports a failure if `max-history-length` needs PROCESS and the source account lacks it. Warns if the
/// account lacks LOCK TABLES for non-transactional tables that the load copies.
pub(crate) async fn check_load_privileges(
    subtask: &SubtaskConfig,
    rules: &Rules,
    identity: &ServerInfo,
    source: &mut Conn,
    items: &mut CheckItems,
) -> Result<(), Failure> {
    let grants = &identity.grants;
    let account = grants.account();

    // MariaDB reports the history length in a status variable, which needs no privilege.
    if subtask.loader.max_history_length > 0
        && identity.flavor == Flavor::MySql
        && !identity.can(Capability::ListSessions)
    {
        let message =
            format!("account {account} lacks PROCESS on the source, which `max-history-length` needs");
        let statements = vec![grants.grant_globally(identity.privileges_for(Capability::ListSessions))];
        items
            .fail(ITEM, &Failure::new(Code::CheckFailed, message).advise_grants(Scope::Upstream, statements));
    }

    if identity.can(Capability::LockTables) {
        return Ok(());
    }

    let rows = catalog::list_non_innodb_tables(source, catalog::Databases::All).await;
    let rows =
        rows.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot list the source's storage engines"))?;
    let cannot_lock = |table: &TableName| {
        !identity.missing_on(Capability::LockTables, &TableName::schema_only(&table.schema)).is_empty()
    };
    let tables: Vec<TableName> = rows
        .into_iter()
        .filter(|(table, engine)| {
            becomes_innodb(engine) && rules.selects_for_load(table) && cannot_lock(table)
        })
        .map(|(table, _)| table)
        .collect();

    if !tables.is_empty() {
        // Whether a table needs the lock depends on its keys and on the target, so this is only a warning. If the lock
        // is needed, the load stops before it copies a row.
        let names: Vec<String> = tables.iter().map(ToString::to_string).collect();
        let message = format!(
            "account {account} lacks LOCK TABLES on the source, which the load may need for these \
             non-transactional tables: {}",
            format_name_list(&names)
        );
        let schemas: BTreeSet<&str> = tables.iter().map(|table| table.schema.as_str()).collect();
        let grant = |schema| grants.grant_on_schema(identity.privileges_for(Capability::LockTables), schema);
        let statements = schemas.into_iter().take(MAX_ADVISED_GRANTS).map(grant).collect();
        items.warn_about(
            ITEM,
            &Failure::new(Code::CheckFailed, message).advise_grants(Scope::Upstream, statements),
        );
    }
    Ok(())
}
