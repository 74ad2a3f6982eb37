//! Pre-checks of the privileges that every task needs. They work from the task file alone, because an account without
//! privileges cannot list the tables.
use std::collections::BTreeSet;

use dm_proto::{
    advice::Advice,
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
use dm_worker_db::{
    failure::{Failure, server_role},
    privileges::Grants,
    problem::Problem,
    server::{Capability, MissingPrivileges, ServerInfo},
};

use crate::items::CheckItems;

const TARGET_ITEM: &str = "target_privilege";
const WITHOUT_SELECT: &str = "SELECT, so only incremental tasks can run. They decode rows with the target's definitions, which must have the \
     source's column order, signedness, character sets and ENUM members. Nothing checks that, or the source's foreign \
     key cascades and other shards. Validation, diff, reload and cutover need SELECT";

/// Checks that the source account has SELECT, and the replication privileges if the task `syncs`.
pub(crate) fn check_source_privileges(
    subtask: Option<&SubtaskConfig>,
    source: &ServerInfo,
    syncs: bool,
    items: &mut CheckItems,
) {
    let grants = &source.grants;
    let lacking = |what: &str, statements| {
        Failure::new(Code::CheckFailed, format!("account {} lacks {what}", grants.account()))
            .advise_grants(Scope::Upstream, statements)
    };

    let missing = source.missing_globally(Capability::ReadBinlog);
    if missing.is_empty() || !syncs {
        items.pass("replication_privilege");
    } else {
        let failure =
            lacking(&format!("{} on *.*", missing.join(", ")), vec![grants.grant_globally(&missing)]);
        items.fail_unless_role_grants("replication_privilege", grants, failure);
    }

    let loads = subtask.is_some_and(|s| s.task_mode != TaskMode::Incremental);
    let item = if loads { "dump_privilege" } else { "select_privilege" };
    let schemas: BTreeSet<String> = subtask.into_iter().flat_map(named_schemas).cloned().collect();
    if grants.has_anywhere(&["SELECT"]) || schemas.iter().any(|schema| grants.reads_from(schema)) {
        return items.pass(item);
    }

    let statements = reading_grants(subtask, source, &schemas);
    if !loads && source.grants.lacks_select() && subtask.is_none_or(|subtask| subtask.objects.is_empty()) {
        return items.warn_about(item, &lacking(WITHOUT_SELECT, statements));
    }
    let failure = lacking("SELECT on the migrated schemas", statements);
    items.fail_unless_role_grants(item, grants, failure);
}

/// Returns the statements that let the source's account copy `schemas`. Without a task, they suffice for any task.
fn reading_grants(
    subtask: Option<&SubtaskConfig>,
    source: &ServerInfo,
    schemas: &BTreeSet<String>,
) -> Vec<String> {
    let mut needed = vec![Capability::ReadRows, Capability::ListPrograms];
    if subtask.is_none_or(|subtask| subtask.objects.contains(&ObjectGroup::Views)) {
        needed.push(Capability::ReadViews);
    }
    // The account cannot see yet whether a table is non-transactional.
    if subtask.is_none_or(|subtask| subtask.task_mode != TaskMode::Incremental || subtask.is_from_migrate) {
        needed.push(Capability::LockTables);
    }

    let mut statements = grant_statements(&source.grants, &source.privileges_for_all(&needed), schemas);
    if subtask.is_some_and(|subtask| subtask.objects.contains(&ObjectGroup::Routines))
        && !source.reads_routine_bodies()
    {
        statements.push(source.grant_routine_bodies());
    }
    statements
}

/// Fails the item if the target account cannot write anywhere. Only warns if it lacks privileges for DDL or on
/// some databases, because grants on tables may be sufficient.
pub(crate) fn check_target_privileges(subtask: &SubtaskConfig, target: &ServerInfo, items: &mut CheckItems) {
    let grants = &target.grants;
    // No write is possible without all of these privileges, because each write also updates the meta tables.
    let for_writes = target.privileges_for(Capability::WriteRows);
    let needed = target.privileges_for_all(&[Capability::WriteRows, Capability::ChangeTables]);
    let mut schemas = target_schemas(subtask);
    if !schemas.is_empty() {
        schemas.insert(subtask.meta_schema.clone());
    }

    let lacks_on = |schema: &String, name: &str| {
        (*schema != subtask.meta_schema || for_writes.contains(&name))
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

    let cannot_write = for_writes.iter().any(|name| !grants.has_anywhere(&[name]));
    // An account that cannot write yet is advised all privileges at once, which saves its administrator a second round.
    let is_new = missing.iter().any(|name| for_writes.contains(name));
    let advised = if is_new { target.privileges_for_all(&target_capabilities(subtask)) } else { missing };
    let failure = Failure::new(Code::CheckFailed, message)
        .advise_grants(Scope::Downstream, grant_statements(grants, &advised, &schemas));

    if cannot_write {
        items.fail_unless_role_grants(TARGET_ITEM, grants, failure);
    } else {
        items.warn_about(TARGET_ITEM, &failure);
    }
}

/// Asks for what the selected objects usually need, while the accounts cannot see the schema and its users. That saves
/// the administrator a second round. Once they can see, the other checks require only what is really needed.
pub(crate) fn anticipate_privileges(
    subtask: &SubtaskConfig,
    source: &ServerInfo,
    target: &ServerInfo,
    items: &mut CheckItems,
) {
    let hidden: BTreeSet<String> =
        named_schemas(subtask).filter(|schema| !source.grants.reads_from(schema)).cloned().collect();
    let reads_nothing = !source.grants.has_anywhere(&["SELECT"])
        && named_schemas(subtask).all(|schema| hidden.contains(schema));
    // A task that only replicates can do without SELECT.
    let needs_rows = subtask.is_from_migrate || subtask.task_mode != TaskMode::Incremental;
    let is_blind = needs_rows && (reads_nothing || !hidden.is_empty());
    let is_target_new = !target.grants.has_on_schema(&subtask.meta_schema, &["CREATE"]);
    // Accounts that can already run the task may have narrower grants on purpose, which deserves no warning.
    if !subtask.is_from_migrate && !is_blind && !is_target_new {
        return;
    }

    let can_select = |server: &ServerInfo, schema: &str| server.grants.has_on_schema(schema, &["SELECT"]);
    let mut on_source = MissingPrivileges::new(source);
    let mut on_target = MissingPrivileges::new(target);
    let mut source_statements = Vec::new();
    let mut statements = Vec::new();

    // `check_source_privileges` has advised an account that can read nothing.
    if is_blind && !reads_nothing {
        source_statements = reading_grants(Some(subtask), source, &hidden);
    }
    if is_blind && subtask.objects.iter().any(|group| *group != ObjectGroup::Accounts) {
        on_target.anticipate_programs();
        statements.extend(definer_grants(subtask, target));
    }

    let sees_accounts = can_select(source, "mysql") && can_select(target, "mysql");
    if subtask.objects.contains(&ObjectGroup::Accounts) && !sees_accounts {
        on_target.require(Capability::LockAccounts);
        for missing in [&mut on_source, &mut on_target] {
            missing.require_on(Capability::ReadRows, &TableName::schema_only("mysql"));
        }

        // An application usually has ALL on its database. An account can grant only the privileges that it holds, so
        // the task's account needs all of them, with GRANT OPTION.
        for schema in target_schemas(subtask) {
            if !target.grants.has_on_schema(&schema, &["GRANT OPTION"]) {
                statements.push(grant_all_on_schema(source, target, &schema));
            }
        }
    }

    statements.extend(on_target.into_statements());
    source_statements.extend(on_source.into_statements());
    advise_further_grants(Scope::Upstream, source_statements, items);
    advise_further_grants(Scope::Downstream, statements, items);
}

/// Returns the statements that let the target's account find other definers, and read their routines back.
fn definer_grants(subtask: &SubtaskConfig, target: &ServerInfo) -> Vec<String> {
    let mut statements = Vec::new();
    if target.is_mysql_since([8, 0, 20]) && target.can_obtain(Capability::ReadRoutineBodies) {
        statements.push(target.grant_routine_bodies());
    }
    // Copying accounts needs SELECT on all of `mysql`, which includes the tables below.
    if target.is_tidb() || subtask.objects.contains(&ObjectGroup::Accounts) {
        return statements;
    }

    if !target.grants.has_on_table(&TableName::new("mysql", "user"), &["SELECT"]) {
        statements.push(format!("GRANT SELECT (User, Host) ON mysql.user TO {}", target.grants.account()));
    }
    let has_proc_table = !target.is_mysql_since([8]);
    if has_proc_table && subtask.objects.contains(&ObjectGroup::Routines) && !target.reads_routine_bodies() {
        statements.push(target.grant_routine_bodies());
    }
    statements
}

/// Returns the GRANT that lets the target's account pass on what ALL includes on `schema`.
fn grant_all_on_schema(source: &ServerInfo, target: &ServerInfo, schema: &str) -> String {
    let mut names = target.privileges_for_all(&[
        Capability::WriteRows,
        Capability::ChangeTables,
        Capability::ListPrograms,
        Capability::CreateViews,
        Capability::CreateRoutines,
        Capability::LockTables,
    ]);
    names.extend(["REFERENCES", "CREATE TEMPORARY TABLES", "GRANT OPTION"]);

    let has_delete_history = |server: &ServerInfo| server.is_mariadb() && server.version_at_least([10, 4]);
    if has_delete_history(source) && has_delete_history(target) {
        names.push("DELETE HISTORY");
    }
    target.grants.grant_on_schema(&names, schema)
}

/// Adds a warning with the GRANT `statements` for one server, if there are any.
fn advise_further_grants(scope: Scope, statements: Vec<String>, items: &mut CheckItems) {
    if statements.is_empty() {
        return;
    }

    let server = server_role(scope);
    let message = format!("the selected objects and accounts may need further privileges on the {server}");
    let problem = Problem::warning(
        dm_worker_objects::ITEM,
        message,
        Advice::pointing_to_sql(format!("Run this SQL on the {server}.")),
    );
    items.add(problem.with_grants(scope, statements));
}

/// Returns the target's names of the databases that the task names, or nothing if they depend on the tables.
fn target_schemas(subtask: &SubtaskConfig) -> BTreeSet<String> {
    // Invalid rules are reported by the check of the tables.
    let Ok(rules) = Rules::new(subtask) else { return BTreeSet::new() };
    if subtask.routes.iter().any(|route| route.table_pattern.is_some()) {
        return BTreeSet::new();
    }

    named_schemas(subtask)
        .filter_map(|schema| rules.router.route_name(&TableName::schema_only(schema)).ok())
        .map(|routed| routed.schema)
        .collect()
}

/// Returns one statement for each database, or a global one if the databases are unknown.
fn grant_statements(grants: &Grants, privileges: &[&str], schemas: &BTreeSet<String>) -> Vec<String> {
    if schemas.is_empty() {
        return vec![grants.grant_globally(privileges)];
    }
    schemas.iter().take(MAX_ADVISED_GRANTS).map(|schema| grants.grant_on_schema(privileges, schema)).collect()
}

/// Returns all that the target's account does for a task, including its views and stored programs.
fn target_capabilities(subtask: &SubtaskConfig) -> Vec<Capability> {
    let mut needed = vec![Capability::WriteRows, Capability::ChangeTables];
    if subtask.objects.contains(&ObjectGroup::Views) {
        needed.push(Capability::CreateViews);
    }
    if subtask.objects.contains(&ObjectGroup::Routines) {
        needed.push(Capability::CreateRoutines);
    }
    needed.push(Capability::ListPrograms);
    needed
}
