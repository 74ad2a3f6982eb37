//! The privileges and accounts that reading and creating objects needs.
use std::collections::BTreeSet;

use dm_dial::error_number::{
    ER_COLUMNACCESS_DENIED_ERROR, ER_DBACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR,
};
use dm_proto::{
    config::{ObjectGroup, SubtaskConfig},
    error::Scope,
};
use dm_schema::{TableName, quote_identifier};
use dm_worker_core::guards::format_name_list;
use dm_worker_db::{
    problem::Problem,
    server::{Capability, MissingPrivileges, ServerInfo},
};

use super::{
    definers::TargetAccounts,
    definition::{Definition, ObjectKey},
    kind::ObjectKind,
    problem::{PRIVILEGES, missing_privileges_problem, untranslatable_problem},
    routes::Routes,
};

/// The errors for a table or a column that the account may not read.
pub(crate) const ACCESS_DENIED: [u16; 3] =
    [ER_DBACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR, ER_COLUMNACCESS_DENIED_ERROR];

/// Returns the statement that lets the account read the definitions of a group.
fn read_grant(server: &ServerInfo, group: ObjectGroup, schema: &str) -> String {
    let capability = match group {
        ObjectGroup::Routines => return server.grant_routine_bodies(),
        ObjectGroup::Triggers => Capability::ManageTriggers,
        ObjectGroup::Events => Capability::ManageEvents,
        ObjectGroup::Views | ObjectGroup::Accounts => Capability::ReadViews,
    };
    server.grants.grant_on_schema(server.privileges_for(capability), schema)
}

/// Describes an object that is listed, but whose definition the server did not return.
pub(crate) fn unreadable_object_problem(
    server: &ServerInfo,
    scope: Scope,
    key: &ObjectKey,
    reason: &str,
) -> Problem {
    // The account already has the privileges to read this view, so advising a GRANT would not help. The view is broken,
    // or uses tables of a database that the account cannot see.
    if scope == Scope::Upstream
        && key.kind == ObjectKind::View
        && server.missing_on(Capability::ReadViews, &key.name).is_empty()
    {
        return untranslatable_problem(
            key,
            &format!("the source does not show it to the task's account: {reason}"),
        );
    }
    missing_privileges_problem(
        scope,
        &format!("read {key}: {reason}"),
        [read_grant(server, key.kind.group(), &key.name.schema)],
    )
}

/// Returns a problem unless the grants prove that the source lists all migrated objects of a group.
pub(crate) fn hidden_on_source(source: &ServerInfo, routes: &Routes, group: ObjectGroup) -> Option<Problem> {
    /// Represents any name that no filter mentions.
    const ANY_NAME: &str = "\u{1}";
    let grants = &source.grants;
    let allow = &routes.rules.allow;
    let sees = |schema: &str| match group {
        ObjectGroup::Views => {
            grants.has_on_schema(schema, &["SELECT"])
                || !(allow.allows_table(schema, ANY_NAME) || allow.selects_by_pattern(schema))
        }
        ObjectGroup::Routines => grants.sees_routines(schema) || source.reads_routine_bodies(),
        ObjectGroup::Triggers => {
            routes.migrated_tables(schema).iter().all(|table| grants.sees_triggers(table))
        }
        ObjectGroup::Events => grants.sees_events(schema),
        ObjectGroup::Accounts => true,
    };

    let hidden: Vec<String> = routes.source_schemas().into_iter().filter(|schema| !sees(schema)).collect();
    if hidden.is_empty() {
        return None;
    }

    let names: Vec<String> = hidden.iter().map(|schema| quote_identifier(schema)).collect();
    let statements: BTreeSet<String> =
        hidden.iter().map(|schema| read_grant(source, group, schema)).collect();
    let what = format!("see all {} of {}", group.as_str(), format_name_list(&names));
    Some(missing_privileges_problem(Scope::Upstream, &what, statements))
}

/// Returns what the target's account lacks to create these objects and to read them back.
pub(crate) fn check_creation(
    target: &ServerInfo,
    accounts: &TargetAccounts,
    subtask: &SubtaskConfig,
    objects: &[&Definition],
) -> Vec<Problem> {
    let mut statements = missing_database_grants(target, subtask, objects);
    let with_other_definer: Vec<_> = objects.iter().filter(|object| object.definer != accounts.own).collect();
    if with_other_definer.iter().any(|object| object.key.kind.group() == ObjectGroup::Routines)
        && !target.reads_routine_bodies()
    {
        statements.push(target.grant_routine_bodies());
    }

    let mut problems = Vec::new();
    if !statements.is_empty() {
        problems.push(missing_privileges_problem(
            Scope::Downstream,
            "create and read the migrated objects",
            statements,
        ));
    }
    problems.extend(
        accounts.check_privilege(target, with_other_definer.iter().map(|object| &object.definer).collect()),
    );

    let needs_binlog_trust =
        |object: &&Definition| matches!(object.key.kind, ObjectKind::Function | ObjectKind::Trigger);
    if !target.can(Capability::CreateProgramsWithBinlog) && objects.iter().any(needs_binlog_trust) {
        let message =
            "the target has a binlog, and does not trust the task's account to create functions and triggers";
        let statement = target.setting_statement("log_bin_trust_function_creators", "ON");
        problems.push(
            Problem::blocker(PRIVILEGES, message, "Change this setting on the target.")
                .with_grants(Scope::Downstream, [statement]),
        );
    }
    problems
}

fn missing_database_grants(
    target: &ServerInfo,
    subtask: &SubtaskConfig,
    objects: &[&Definition],
) -> Vec<String> {
    let mut missing = MissingPrivileges::new(target);
    for Definition { key, .. } in objects {
        let capability = creation_capability(key.kind);
        missing.require_on(capability, &TableName::schema_only(&key.name.schema));
        if key.kind == ObjectKind::Trigger {
            // Triggers are first tried in the meta schema, so the privilege is needed there too.
            missing.require_on(capability, &TableName::schema_only(&subtask.meta_schema));
        }
    }
    missing.into_statements()
}

/// Returns what creating an object needs on its database.
pub(crate) fn creation_capability(kind: ObjectKind) -> Capability {
    match kind {
        ObjectKind::View => Capability::CreateViews,
        ObjectKind::Event => Capability::ManageEvents,
        ObjectKind::Trigger => Capability::ManageTriggers,
        _ => Capability::CreateRoutines,
    }
}
