//! Pre-check of MariaDB sequences, which can be migrated only to MariaDB.
use dm_proto::error::{Code, Scope};
use dm_worker_core::rules::Rules;
use dm_worker_db::{
    catalog,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use crate::{context::CheckContext, items::CheckItems};

const ITEM: &str = "sequences";

/// Fails the item if the target is not MariaDB and the task migrates sequences, or tables whose defaults use
/// sequences.
pub(crate) async fn check_sequences(context: &mut CheckContext<'_>, rules: &Rules, items: &mut CheckItems) {
    let servers = context.servers;
    if servers.target.is_mariadb() || !servers.source.is_mariadb() {
        return items.pass(ITEM);
    }

    match find_unsupported_sequences(rules, context.source, context.target).await {
        Ok((sequences, tables)) if sequences.is_empty() && tables.is_empty() => items.pass(ITEM),
        Ok((sequences, tables)) => {
            let mut problems = Vec::new();
            if !sequences.is_empty() {
                problems.push(format!("the task includes the sequences {}", sequences.join(", ")));
            }
            if !tables.is_empty() {
                problems.push(format!("columns of {} take their values from sequences", tables.join(", ")));
            }

            let failure = Failure::new(
                Code::CheckFailed,
                format!("sequences can be migrated only to a MariaDB target: {}", problems.join("; ")),
            )
            .scope(Scope::Downstream)
            .workaround(
                "List the sequences under `ignore-tables` in the task's block-allow-list. Create the \
                     tables that use them on the target without these defaults; replicated rows already \
                     contain the values.",
            );
            items.fail(ITEM, &failure);
        }
        Err(failure) => items.fail(ITEM, &failure),
    }
}

/// Returns the migrated sequences, and the migrated tables that use sequences and do not exist on the target
/// yet.
async fn find_unsupported_sequences(
    rules: &Rules,
    source: &mut Conn,
    target: &mut Conn,
) -> Result<(Vec<String>, Vec<String>), Failure> {
    let source_failure =
        |e: mysql_async::Error| from_mysql(&e, Scope::Upstream, "cannot list the source's sequences");
    let target_failure =
        |e: mysql_async::Error| from_mysql(&e, Scope::Downstream, "cannot read the target's tables");

    let mut sequences = Vec::new();
    for name in catalog::list_sequences(source).await.map_err(source_failure)? {
        if rules.target_of(&name)?.is_some() {
            sequences.push(name.to_string());
        }
    }

    let target_tables = catalog::list_all_tables(target).await.map_err(target_failure)?;
    let mut tables = Vec::new();
    for name in catalog::list_tables_using_sequences(source).await.map_err(source_failure)? {
        let to = rules.target_of(&name)?;
        if to.is_some_and(|to| !target_tables.contains(&to)) {
            tables.push(name.to_string());
        }
    }
    Ok((sequences, tables))
}
