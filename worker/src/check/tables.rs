//! Pre-checks of the tables: engines and columns at the target.
use dm_proto::{
    config::{SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_schema::TableName;
use dm_target::Profile;
use mysql_async::Conn;

use super::{Items, binlog_db, collations, columns, expressions, sequences, table_map};
use crate::{
    catalog,
    failure::{Failure, from_mysql},
    rules::{Online, Rules},
};

/// Tables that exist at the target must be transactional; at least one table must be there to replicate.
pub async fn check(
    subtask: &SubtaskConfig,
    profile: &Profile,
    goes_on: bool,
    source: &mut Conn,
    target: &mut Conn,
    items: &mut Items,
) {
    let rules = match Rules::new(subtask) {
        Ok(rules) => rules,
        Err(failure) => return items.fail("table_schema", &failure),
    };
    let tables = match catalog::list_user_tables(source).await {
        Ok(rows) => rows,
        Err(error) => {
            let failure = from_mysql(&error, Scope::Upstream, "fail to list the source's tables");
            return items.fail("table_schema", &failure);
        }
    };
    table_map::check(subtask, &rules, &tables, items);
    let pairs: Result<Vec<(TableName, TableName)>, Failure> = tables
        .iter()
        .filter_map(|name| rules.target_of(name).transpose().map(|to| to.map(|to| (name.clone(), to))))
        .collect();
    let pairs = match pairs {
        Ok(pairs) => pairs,
        Err(failure) => return items.fail("table_schema", &failure),
    };
    if pairs.is_empty() {
        items.warn(
            "table_schema",
            "no table of the source passes the block-allow-list",
            "Please check the patterns; tables that are created later are replicated if they match.",
        );
    }
    if !matches!(subtask.task_mode, TaskMode::Full) {
        let schemas = pairs.iter().map(|(name, _)| name.schema.as_str()).collect();
        binlog_db::check(source, schemas, items).await;
        if let Err(failure) = super::profile::cascades(profile, &pairs, source).await {
            items.fail("table_schema", &failure);
        }
    }
    warn_of_online_ddl_tables(&tables, &rules, items);
    let others = match catalog::list_non_innodb_user_tables(target).await {
        Ok(rows) => rows,
        Err(error) => {
            let failure = from_mysql(&error, Scope::Downstream, "fail to list the target's tables");
            return items.fail("target_table_engine", &failure);
        }
    };
    let bad: Vec<String> = others
        .into_iter()
        .filter(|(name, _)| pairs.iter().any(|(_, to)| to == name))
        .map(|(name, engine)| format!("{} ({engine})", name.quoted()))
        .collect();
    items.expect("target_table_engine", bad.is_empty(), || {
        Failure::new(
            Code::CheckFailed,
            format!("tables of the target are not transactional: {}", bad.join(", ")),
        )
        .scope(Scope::Downstream)
        .workaround("Please convert them with 'ALTER TABLE ... ENGINE=InnoDB;'.")
    });
    sequences::check(&rules, source, (target, profile), items).await;
    if !goes_on {
        let own: Vec<&TableName> = pairs.iter().map(|(name, _)| name).collect();
        collations::check(&own, source, profile, items).await;
        super::profile::names(profile, &pairs, items);
    }
    expressions::check(subtask, goes_on, &rules, &pairs, source, items).await;
    columns::check(subtask, goes_on, &rules, &pairs, source, (target, profile), items).await;
}

/// Tables that are taken for those of an online schema change, which nobody may have meant.
fn warn_of_online_ddl_tables(tables: &[TableName], rules: &Rules, items: &mut Items) {
    let names: Vec<String> =
        tables.iter().filter(|name| rules.online(name) != Online::No).map(|name| name.to_string()).collect();
    if names.is_empty() {
        return items.pass("online_ddl");
    }
    items.warn(
        "online_ddl",
        format!(
            "tables are left out, for their names are those of online schema changes (`shadow-table-rules`, \
             `trash-table-rules`): {}",
            names.join(", ")
        ),
        "If a schema change is running, please wait until it is done: how its table was altered before the task began is \
         not known. If these are tables like any other, please set `online-ddl: false` or give narrower rules.",
    );
}
