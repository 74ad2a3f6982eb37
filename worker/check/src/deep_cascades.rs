//! Check for the foreign key cascades that MySQL gets wrong when it performs them outside InnoDB.
//!
//! MySQL 9.7.4 leaves orphans if a DELETE cascades through three keys, and can reject a DELETE in a self-referencing table
//! with error 6575. It rejects an UPDATE with error 1452 if that cascades into a part of a key which a further table
//! references. The faults need neither replication nor this program, so the application would meet them too.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::TableName;
use dm_worker_core::{
    guards::{cascades::read_cascading_keys, format_name_list},
    rules::Rules,
};
use dm_worker_db::{
    catalog::foreign_keys::{ForeignKeyRules, ReferentialAction},
    connection::BatchQuery as _,
    failure::{Failure, from_mysql},
    problem::Problem,
    server::ServerInfo,
};
use mysql_async::Conn;

use crate::items::CheckItems;

pub const ITEM: &str = "deep_cascades";

/// Blocks a task that `is_new`. A task that has run only warns, because stopping it would repair nothing.
pub(crate) async fn check_deep_cascades(
    subtask: &SubtaskConfig,
    conn: &mut Conn,
    source: &ServerInfo,
    target: &ServerInfo,
    is_new: bool,
    items: &mut CheckItems,
) {
    // The check of the tables reports invalid rules.
    let Ok(rules) = Rules::new(subtask) else { return };
    match find_deep_cascades(conn, source, target, &rules).await {
        Ok(None) => {}
        Ok(Some(problem)) if is_new => items.add(problem.with_code(Code::CheckFailed)),
        Ok(Some(problem)) => items.add_warning(ITEM, problem),
        Err(failure) => items.warn_about(ITEM, &failure),
    }
}

/// Returns a blocker if the migrated tables have cascades that work on the source, but not on the target.
pub async fn find_deep_cascades(
    conn: &mut Conn,
    source: &ServerInfo,
    target: &ServerInfo,
    rules: &Rules,
) -> Result<Option<Problem>, Failure> {
    // If the source logs its cascades, the target need not repeat them. The application then also runs on a server that
    // cascades outside InnoDB already, so the migration changes nothing for it.
    if !target.cascades_outside_innodb() || source.logs_cascades() {
        return Ok(None);
    }

    let mut keys = read_cascading_keys(conn).await?;
    keys.retain(|key| rules.migrates(&key.child) && rules.migrates(&key.parent));

    let mut chains = delete_chains(&keys);
    if keys.iter().any(|key| key.on_update != ReferentialAction::Restrict) {
        chains.extend(update_chains(&keys, &read_key_columns(conn).await?));
    }
    if chains.is_empty() {
        return Ok(None);
    }

    let message = format!(
        "{} can leave orphaned rows or reject valid changes in these foreign key cascades, for replication and for the \
         application alike: {}",
        target.product_name(),
        format_name_list(&Vec::from_iter(chains))
    );
    let advice = "Set innodb_native_foreign_keys = ON in the target's option file or parameter group, and restart the \
                  target. If it has already applied changes, also compare the tables again.";
    Ok(Some(Problem::blocker(ITEM, message, advice)))
}

/// Returns whether an action repeats the parent's change in the child, which can start a further cascade.
fn repeats_change(action: ReferentialAction) -> bool {
    matches!(action, ReferentialAction::Cascade | ReferentialAction::Unknown)
}

/// Describes one path from each table whose DELETE reaches a third key. A path can use the same key several times.
fn delete_chains(keys: &[ForeignKeyRules]) -> BTreeSet<String> {
    let mut keys_by_parent: BTreeMap<&TableName, Vec<&ForeignKeyRules>> = BTreeMap::new();
    for key in keys.iter().filter(|key| key.on_delete != ReferentialAction::Restrict) {
        keys_by_parent.entry(&key.parent).or_default().push(key);
    }
    let next_keys = |key: &ForeignKeyRules| match keys_by_parent.get(&key.child) {
        Some(next) if repeats_change(key.on_delete) => next.as_slice(),
        _ => &[],
    };

    let mut chains = BTreeSet::new();
    for (root, first_keys) in &keys_by_parent {
        let mut second_keys = first_keys.iter().flat_map(|first| next_keys(first));
        if let Some((second, third)) =
            second_keys.find_map(|second| Some((second, next_keys(second).first()?)))
        {
            let mut tables = vec![*root, &second.parent, &second.child, &third.child];
            tables.dedup();
            let path = Vec::from_iter(tables.iter().map(ToString::to_string)).join(" -> ");
            let shape = if tables.len() == 1 { " to itself" } else { "" };
            chains.insert(format!("DELETE from {path}{shape}"));
        }
    }
    chains
}

/// The columns of one foreign key, in lower case.
struct KeyColumns {
    child: TableName,
    parent: TableName,
    own: BTreeSet<String>,
    referenced: BTreeSet<String>,
}

async fn read_key_columns(conn: &mut Conn) -> Result<Vec<KeyColumns>, Failure> {
    let sql = "SELECT TABLE_SCHEMA, TABLE_NAME, CONSTRAINT_NAME, LOWER(COLUMN_NAME), REFERENCED_TABLE_SCHEMA, \
               REFERENCED_TABLE_NAME, LOWER(REFERENCED_COLUMN_NAME) FROM information_schema.KEY_COLUMN_USAGE \
               WHERE REFERENCED_TABLE_NAME IS NOT NULL";
    let rows =
        conn.query_rows::<(String, String, String, String, String, String, String)>(sql.to_owned()).await;
    let rows =
        rows.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the foreign keys of the source"))?;

    let mut keys = BTreeMap::new();
    for (schema, table, constraint, column, parent_schema, parent_table, referenced) in rows {
        let child = TableName::new(schema, table);
        let key = keys.entry((child.clone(), constraint)).or_insert_with(|| KeyColumns {
            child,
            parent: TableName::new(parent_schema, parent_table),
            own: BTreeSet::new(),
            referenced: BTreeSet::new(),
        });
        key.own.insert(column);
        key.referenced.insert(referenced);
    }
    Ok(keys.into_values().collect())
}

/// Describes the paths on which one UPDATE changes the referenced key of several child rows.
fn update_chains(keys: &[ForeignKeyRules], columns: &[KeyColumns]) -> BTreeSet<String> {
    let with_action = |is_wanted: fn(ReferentialAction) -> bool| {
        let wanted = keys.iter().filter(|key| is_wanted(key.on_update));
        let tables = BTreeSet::from_iter(wanted.map(|key| (&key.child, &key.parent)));
        Vec::from_iter(columns.iter().filter(|key| tables.contains(&(&key.child, &key.parent))))
    };
    let second_keys = with_action(|action| action != ReferentialAction::Restrict);

    let mut chains = BTreeSet::new();
    for first in with_action(repeats_change) {
        for second in second_keys.iter().filter(|second| second.parent == first.child) {
            // If the first key covers all referenced columns, each parent has only one child, and the server copes.
            if !second.referenced.is_disjoint(&first.own) && !second.referenced.is_subset(&first.own) {
                chains.insert(format!("UPDATE of {} -> {} -> {}", first.parent, first.child, second.child));
            }
        }
    }
    chains
}
