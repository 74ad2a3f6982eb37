//! Pre-check of the source privileges that only some loads need.
use dm_binlog::Flavor;
use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::{TableName, becomes_innodb, quote_identifier};
use mysql_async::Conn;

use super::CheckItems;
use crate::{
    catalog,
    failure::{Failure, from_mysql},
    guards::format_name_list,
    privileges::Grants,
    rules::Rules,
    source::SourceIdentity,
};

const ITEM: &str = "dump_privilege";

/// Reports a failure if `max-history-length` needs PROCESS and the source account lacks it. Warns if the
/// account lacks LOCK TABLES for non-transactional tables that the load copies.
pub async fn check_load_privileges(
    subtask: &SubtaskConfig,
    rules: &Rules,
    identity: &SourceIdentity,
    grants: &Grants,
    source: &mut Conn,
    items: &mut CheckItems,
) -> Result<(), Failure> {
    let account = grants.account();
    // MariaDB reports the history length in a status variable, which needs no privilege.
    if subtask.loader.max_history_length > 0
        && identity.flavor == Flavor::MySql
        && !grants.has_global(&["PROCESS"])
    {
        let message =
            format!("account {account} lacks PROCESS on the source, which `max-history-length` needs");
        let remedy = format!("Run \"GRANT PROCESS ON *.* TO {account};\" on the source.");
        items.fail(ITEM, &Failure::new(Code::CheckFailed, message).scope(Scope::Upstream).workaround(remedy));
    }
    if grants.has_global(&["LOCK TABLES"]) {
        return Ok(());
    }
    let rows = catalog::list_non_innodb_tables(source).await;
    let rows =
        rows.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot list the source's storage engines"))?;
    let tables: Vec<TableName> = rows
        .into_iter()
        .filter(|(.., engine)| becomes_innodb(engine))
        .map(|(table, _)| table)
        .filter(|table| {
            rules.selects_for_load(table) && !grants.has_on_schema(&table.schema, &["LOCK TABLES"])
        })
        .collect();
    if let Some(first) = tables.first() {
        // Whether a table needs the lock depends on its keys and on the target. The load stops before it copies a row.
        let names: Vec<String> = tables.iter().map(ToString::to_string).collect();
        items.warn(
            ITEM,
            format!(
                "account {account} lacks LOCK TABLES on the source, which the load may need for these \
                 non-transactional tables: {}",
                format_name_list(&names)
            ),
            format!(
                "Run \"GRANT LOCK TABLES ON {}.* TO {account};\" on the source, for each of their databases.",
                quote_identifier(&first.schema)
            ),
        );
    }
    Ok(())
}
