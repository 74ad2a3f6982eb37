//! Pre-checks of the privileges that every task needs. They work from the task file alone, because an account without
//! privileges cannot list the tables.
use std::collections::BTreeSet;

use dm_proto::{
    config::{ObjectGroup, SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_schema::{TableName, quote_identifier};
use dm_worker_core::{
    guards::{
        format_name_list,
        visibility::{MAX_ADVISED_GRANTS, named_schemas},
    },
    rules::Rules,
};
use dm_worker_db::{failure::Failure, privileges::Grants};

use super::CheckItems;

const TARGET_ITEM: &str = "target_privilege";
/// No write is possible without these privileges, because each write also updates the meta tables.
const WRITE_PRIVILEGES: [&str; 5] = ["CREATE", "SELECT", "INSERT", "UPDATE", "DELETE"];
/// These privileges are needed only to replicate DDL.
const DDL_PRIVILEGES: [&str; 3] = ["ALTER", "DROP", "INDEX"];
/// Servers hide triggers, events and routines from an account without these privileges.
const LISTING_PRIVILEGES: [&str; 3] = ["TRIGGER", "EVENT", "EXECUTE"];

/// Checks that the source account has SELECT, and the replication privileges if the task `syncs`.
pub fn check_source_privileges(
    subtask: Option<&SubtaskConfig>,
    grants: &Grants,
    syncs: bool,
    items: &mut CheckItems,
) {
    let lacking = |what: &str, statements| {
        Failure::new(Code::CheckFailed, format!("account {} lacks {what}", grants.account()))
            .advise_grants(Scope::Upstream, statements)
    };
    let alternatives: [&[&str]; 2] =
        [&["REPLICATION SLAVE", "REPLICATION REPLICA"], &["REPLICATION CLIENT", "BINLOG MONITOR", "SUPER"]];
    let missing: Vec<&str> = alternatives
        .iter()
        .filter(|names| syncs && !grants.has_global(names))
        .map(|names| names[0])
        .collect();
    if missing.is_empty() {
        items.pass("replication_privilege");
    } else {
        let failure =
            lacking(&format!("{} on *.*", missing.join(", ")), vec![grants.grant_globally(&missing)]);
        items.fail_unless_role_grants("replication_privilege", grants, failure);
    }
    let loads = subtask.is_some_and(|s| s.task_mode != TaskMode::Incremental);
    let item = if loads { "dump_privilege" } else { "select_privilege" };
    if grants.has_anywhere(&["SELECT"]) {
        return items.pass(item);
    }
    let mut privileges = [&["SELECT"][..], &LISTING_PRIVILEGES].concat();
    let selects = |group| subtask.is_some_and(|subtask| subtask.objects.contains(&group));
    privileges.extend(selects(ObjectGroup::Views).then_some("SHOW VIEW"));
    let schemas = subtask.into_iter().flat_map(named_schemas).cloned().collect();
    let mut statements = grant_statements(grants, &privileges, &schemas);
    statements.extend(selects(ObjectGroup::Routines).then(|| grants.grant_routine_bodies()));
    let failure = lacking("SELECT on the migrated schemas", statements);
    items.fail_unless_role_grants(item, grants, failure);
}

/// Fails the item if the target account cannot write anywhere. Only warns if it lacks privileges for DDL or on
/// some databases, because grants on tables may be sufficient.
pub fn check_target_privileges(
    subtask: &SubtaskConfig,
    grants: &Grants,
    is_mariadb: bool,
    items: &mut CheckItems,
) {
    let mut needed = [&WRITE_PRIVILEGES[..], &DDL_PRIVILEGES].concat();
    // MySQL and TiDB require this privilege on the parent table of a foreign key. MariaDB never checks it.
    needed.extend((!is_mariadb).then_some("REFERENCES"));
    let mut schemas = target_schemas(subtask);
    if !schemas.is_empty() {
        schemas.insert(subtask.meta_schema.clone());
    }
    let lacks_on = |schema: &String, name: &str| {
        (*schema != subtask.meta_schema || WRITE_PRIVILEGES.contains(&name))
            && !grants.has_on_schema(schema, &[name])
    };
    let is_missing =
        |name: &&str| !grants.has_anywhere(&[name]) || schemas.iter().any(|schema| lacks_on(schema, name));
    let missing: Vec<&str> = needed.iter().copied().filter(is_missing).collect();
    if missing.is_empty() {
        return items.pass(TARGET_ITEM);
    }
    schemas.retain(|schema| missing.iter().any(|name| lacks_on(schema, name)));
    let mut message = format!("account {} lacks {} on the target", grants.account(), missing.join(", "));
    if !schemas.is_empty() {
        let names: Vec<String> = schemas.iter().map(|schema| quote_identifier(schema)).collect();
        message += &format!(", in {}", format_name_list(&names));
    }
    let cannot_write = WRITE_PRIVILEGES.iter().any(|name| !grants.has_anywhere(&[name]));
    // A new account gets everything at once, which saves its administrator a second round.
    let is_new = missing.iter().any(|name| WRITE_PRIVILEGES.contains(name));
    let advised = if is_new { [needed, object_privileges(subtask)].concat() } else { missing };
    let failure = Failure::new(Code::CheckFailed, message)
        .advise_grants(Scope::Downstream, grant_statements(grants, &advised, &schemas));
    match cannot_write {
        true => items.fail_unless_role_grants(TARGET_ITEM, grants, failure),
        false => items.warn_about(TARGET_ITEM, &failure),
    }
}

/// Returns the target's names of the databases that the task names, or nothing if they depend on the tables.
fn target_schemas(subtask: &SubtaskConfig) -> BTreeSet<String> {
    // Invalid rules are reported by the check of the tables.
    let rules =
        Rules::new(subtask).ok().filter(|_| subtask.routes.iter().all(|route| route.table_pattern.is_none()));
    let route = |schema: &String| {
        Some(rules.as_ref()?.router.route_name(&TableName::schema_only(schema)).ok()?.schema)
    };
    named_schemas(subtask).filter_map(route).collect()
}

/// Returns the privileges with which the target account lists and creates views and stored programs.
fn object_privileges(subtask: &SubtaskConfig) -> Vec<&'static str> {
    let groups = [
        (ObjectGroup::Views, ["CREATE VIEW", "SHOW VIEW"]),
        (ObjectGroup::Routines, ["CREATE ROUTINE", "ALTER ROUTINE"]),
    ];
    let selected = groups.into_iter().filter(|(group, _)| subtask.objects.contains(group));
    selected.flat_map(|(_, privileges)| privileges).chain(LISTING_PRIVILEGES).collect()
}

/// Returns one statement for each database, or a global one if the databases are unknown.
fn grant_statements(grants: &Grants, privileges: &[&str], schemas: &BTreeSet<String>) -> Vec<String> {
    if schemas.is_empty() {
        return vec![grants.grant_globally(privileges)];
    }
    schemas.iter().take(MAX_ADVISED_GRANTS).map(|schema| grants.grant_on_schema(privileges, schema)).collect()
}
