//! Pre-checks of the tables, sequences and locks that a cluster would reject only in the middle of a migration.

use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::TableName;
use dm_worker_core::{guards::format_name_list, rules::Rules};
use dm_worker_db::{
    catalog,
    failure::{Failure, from_mysql},
    server::{Cluster, ServerInfo},
};
use mysql_async::Conn;

use crate::items::CheckItems;

const KEYS_ITEM: &str = "group_keys";
const SEQUENCES_ITEM: &str = "galera_sequences";
const LOCKS_ITEM: &str = "source_locks";

/// Warns if the source could be copied, but not switched.
pub(crate) fn check_source_locks(source: &ServerInfo, items: &mut CheckItems) {
    if !source.forbids_explicit_locks() {
        return;
    }

    let message =
        "pxc_strict_mode = ENFORCING on the source forbids GET_LOCK and LOCK TABLES, which a switch needs";
    let advice = format!("Before a switch, run `{};` on the source.", source.permit_explicit_locks_sql());
    items.warn(LOCKS_ITEM, message, advice);
}

/// Fails an item if the target is a cluster that needs primary keys, and would have `keyless` tables.
pub(crate) fn check_group_keys(target: &ServerInfo, keyless: &[String], items: &mut CheckItems) {
    if keyless.is_empty() {
        return;
    }

    let tables = format_name_list(keyless);
    let message = match (target.variable("pxc_strict_mode"), target.cluster()) {
        (mode @ ("ENFORCING" | "MASTER"), _) => format!(
            "pxc_strict_mode = {mode} on the target rejects the rows of tables without a primary key: {tables}"
        ),
        (_, None | Some(Cluster::Galera)) => return,
        _ => format!(
            "Group Replication on the target rejects the rows of tables without a primary key (error 3098): {tables}"
        ),
    };

    let advice = "Add a primary key on the source, or create the tables on the target with an additional AUTO_INCREMENT \
                  primary key.";
    items.fail(
        KEYS_ITEM,
        &Failure::new(Code::CheckFailed, message).scope(Scope::Downstream).workaround(advice),
    );
}

/// Fails an item if the target is a Galera cluster, and the task would create sequences with a cache there.
pub(crate) async fn check_galera_sequences(
    rules: &Rules,
    source: &mut Conn,
    target: &ServerInfo,
    items: &mut CheckItems,
) {
    if target.cluster() != Some(Cluster::Galera) {
        return;
    }

    let failure = match read_cached_sequences(rules, source).await {
        Ok(sequences) if sequences.is_empty() => return,
        Ok(sequences) => {
            let names = Vec::from_iter(sequences.iter().map(TableName::quoted));
            let statements =
                Vec::from_iter(names.iter().map(|name| format!("ALTER SEQUENCE {name} NOCACHE;")));
            let message = format!(
                "Galera on the target rejects sequences with a cache (error 1235): {}",
                format_name_list(&names)
            );
            let advice = format!("Run \"{}\" on the source.", statements.join(" "));
            Failure::new(Code::CheckFailed, message).scope(Scope::Downstream).workaround(advice)
        }
        Err(error) => from_mysql(&error, Scope::Upstream, "cannot read the source's sequences"),
    };
    items.fail(SEQUENCES_ITEM, &failure);
}

async fn read_cached_sequences(rules: &Rules, source: &mut Conn) -> mysql_async::Result<Vec<TableName>> {
    let mut cached = Vec::new();
    for name in catalog::list_sequences(source).await? {
        let sql = format!("SELECT cache_size > 0 AND increment <> 0 FROM {name}");
        if rules.migrates(&name) && source.query_first(sql).await? == Some(true) {
            cached.push(name);
        }
    }
    Ok(cached)
}
