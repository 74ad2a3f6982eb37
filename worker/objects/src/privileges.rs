//! The privileges and accounts that reading and creating objects needs.
use std::collections::BTreeSet;

use dm_dial::Query as _;
use dm_proto::{
    config::{ObjectGroup, SubtaskConfig},
    error::Scope,
    pb::CutoverCheck,
};
use dm_schema::{TableName, quote_identifier, quote_string};
use dm_worker_core::guards::format_name_list;
use mysql_async::{Conn, Error};

use super::{
    definition::{Definition, ObjectKey, ObjectKind, definer_sql},
    problem::{OBJECTS, PRIVILEGES, lacking},
    routes::Routes,
    server::ServerFacts,
};
use crate::accounts::Account;

/// The errors for a table or a column that the account may not read.
pub const ACCESS_DENIED: [u16; 3] = [1044, 1142, 1143];

fn reads_routine_bodies(server: &ServerFacts) -> bool {
    server.grants.has_global(&["SELECT", "SHOW_ROUTINE"])
        || (!server.is_mysql_since(&[8])
            && server.grants.has_on_table(&TableName::new("mysql", "proc"), &["SELECT"]))
}

/// Returns the statement that lets the account read the definitions of a group.
fn read_grant(server: &ServerFacts, group: ObjectGroup, schema: &str) -> String {
    match group {
        ObjectGroup::Routines => server.grants.grant_routine_bodies(),
        ObjectGroup::Triggers => server.grants.grant_on_schema(&["TRIGGER"], schema),
        ObjectGroup::Events => server.grants.grant_on_schema(&["EVENT"], schema),
        ObjectGroup::Views | ObjectGroup::Accounts => {
            server.grants.grant_on_schema(&["SELECT", "SHOW VIEW"], schema)
        }
    }
}

/// Describes an object that is listed, but whose definition the server did not return.
pub fn unreadable(server: &ServerFacts, scope: Scope, key: &ObjectKey, reason: &str) -> CutoverCheck {
    lacking(scope, &format!("read {key}: {reason}"), [read_grant(server, key.kind.group(), &key.name.schema)])
}

/// Returns a problem unless the grants prove that the source lists all migrated objects of a group.
pub fn hidden_on_source(source: &ServerFacts, routes: &Routes, group: ObjectGroup) -> Option<CutoverCheck> {
    /// Represents any name that no filter mentions.
    const ANY_NAME: &str = "\u{1}";
    let (grants, allow) = (&source.grants, &routes.rules.allow);
    let sees = |schema: &str| match group {
        ObjectGroup::Views => {
            grants.has_on_schema(schema, &["SELECT"])
                || !(allow.allows_table(schema, ANY_NAME) || allow.selects_by_pattern(schema))
        }
        ObjectGroup::Routines => grants.sees_routines(schema) || reads_routine_bodies(source),
        ObjectGroup::Triggers => {
            routes.migrated_tables(schema).iter().all(|table| grants.sees_triggers(table))
        }
        ObjectGroup::Events => grants.sees_events(schema),
        ObjectGroup::Accounts => true,
    };
    let hidden: Vec<String> = routes.source_schemas().into_iter().filter(|schema| !sees(schema)).collect();
    let names: Vec<String> = hidden.iter().map(|schema| quote_identifier(schema)).collect();
    let statements: BTreeSet<String> =
        hidden.iter().map(|schema| read_grant(source, group, schema)).collect();
    let what = format!("see all {} of {}", group.as_str(), format_name_list(&names));
    (!hidden.is_empty()).then(|| lacking(Scope::Upstream, &what, statements))
}

fn is_own_account(server: &ServerFacts, account: &Account) -> bool {
    server.grants.account() == format!("{}@{}", quote_string(&account.user), quote_string(&account.host))
}

/// Returns what the target's account lacks to create these objects and to read them back.
pub fn check_creation(
    target: &ServerFacts,
    subtask: &SubtaskConfig,
    objects: &[&Definition],
) -> Vec<CutoverCheck> {
    let mut statements = missing_database_grants(target, subtask, objects);
    let foreign: Vec<_> = objects.iter().filter(|object| !is_own_account(target, &object.definer)).collect();
    if foreign.iter().any(|object| object.key.kind.group() == ObjectGroup::Routines)
        && !reads_routine_bodies(target)
    {
        statements.push(read_grant(target, ObjectGroup::Routines, ""));
    }
    let mut problems = Vec::new();
    if !statements.is_empty() {
        problems.push(lacking(Scope::Downstream, "create and read the migrated objects", statements));
    }
    problems.extend(check_definer_privilege(target, &foreign.iter().map(|object| &object.definer).collect()));
    let is_restricted =
        |object: &&Definition| matches!(object.key.kind, ObjectKind::Function | ObjectKind::Trigger);
    if target.distrusts_creators && !target.grants.has_global(&["SUPER"]) && objects.iter().any(is_restricted)
    {
        let message =
            "the target has a binlog, and lets only accounts with SUPER create functions and triggers";
        let advice = "Change the setting on the target, or in the parameter group of a managed service.";
        let statement = "SET GLOBAL log_bin_trust_function_creators = ON".to_owned();
        problems.push(CutoverCheck::blocker(PRIVILEGES, message, advice).with_statements([statement]));
    }
    problems
}

fn missing_database_grants(
    target: &ServerFacts,
    subtask: &SubtaskConfig,
    objects: &[&Definition],
) -> Vec<String> {
    let mut needed: BTreeSet<(&str, &str)> = BTreeSet::new();
    for Definition { key, .. } in objects {
        let privileges: &[&str] = match key.kind {
            ObjectKind::View => &["CREATE VIEW", "SHOW VIEW", "DROP"],
            ObjectKind::Event => &["EVENT"],
            ObjectKind::Trigger => &["TRIGGER"],
            _ => &["CREATE ROUTINE", "ALTER ROUTINE"],
        };
        needed.extend(privileges.iter().map(|privilege| (key.name.schema.as_str(), *privilege)));
        // Triggers are tried in the meta schema.
        needed.extend((key.kind == ObjectKind::Trigger).then_some((subtask.meta_schema.as_str(), "TRIGGER")));
    }
    needed.retain(|(schema, privilege)| !target.grants.has_on_schema(schema, &[privilege]));
    let grant = |same: &[(&str, &str)]| {
        target.grants.grant_on_schema(&Vec::from_iter(same.iter().map(|pair| pair.1)), same[0].0)
    };
    Vec::from_iter(needed).chunk_by(|a, b| a.0 == b.0).map(grant).collect()
}

/// Returns a problem unless the target's account may create objects for these other accounts.
fn check_definer_privilege(target: &ServerFacts, definers: &BTreeSet<&Account>) -> Option<CutoverCheck> {
    let privilege = match target.is_mariadb {
        true => "SET USER",
        false if target.is_mysql_since(&[8, 2]) => "SET_ANY_DEFINER",
        false if target.is_mysql_since(&[8]) => "SET_USER_ID",
        false => "SUPER",
    };
    let mut missing = Vec::from_iter((!target.grants.has_global(&[privilege, "SUPER"])).then_some(privilege));
    // Only a system account may name another one as a definer. Other system accounts show in a rejection.
    let names_root = definers.iter().any(|definer| definer.user == "root" && definer.host == "localhost");
    if names_root && target.is_mysql_since(&[8, 0, 16]) && !target.grants.has_global(&["SYSTEM_USER"]) {
        missing.push("SYSTEM_USER");
    }
    let names: Vec<String> = definers.iter().copied().map(definer_sql).collect();
    let grant = format!("GRANT {} ON *.* TO {}", missing.join(", "), target.grants.account());
    let what = format!("create objects with the definer {}", format_name_list(&names));
    (!names.is_empty() && !missing.is_empty()).then(|| lacking(Scope::Downstream, &what, [grant]))
}

/// Returns a problem unless the definers exist on the target. A server accepts an object without its definer,
/// but every use then fails, and so does every write to the table of such a trigger.
pub async fn check_definers(
    conn: &mut Conn,
    target: &ServerFacts,
    mut definers: BTreeSet<Account>,
) -> mysql_async::Result<Option<CutoverCheck>> {
    definers.retain(|definer| !is_own_account(target, definer));
    if definers.is_empty() {
        return Ok(None);
    }
    let existing: Vec<(String, String)> = match conn.query("SELECT User, Host FROM mysql.user").await {
        Err(Error::Server(e)) if ACCESS_DENIED.contains(&e.code) => {
            let grant = format!("GRANT SELECT (User, Host) ON mysql.user TO {}", target.grants.account());
            return Ok(Some(lacking(Scope::Downstream, "check that the definers exist", [grant])));
        }
        rows => rows?,
    };
    definers.retain(|d| {
        !existing.iter().any(|(user, host)| *user == d.user && host.eq_ignore_ascii_case(&d.host))
    });
    let names: Vec<String> = definers.iter().map(definer_sql).collect();
    let message =
        format!("the target lacks these definers of migrated objects: {}", format_name_list(&names));
    let advice =
        "Create the accounts on the target with their privileges, or add `accounts` to the task's `objects`.";
    Ok((!names.is_empty()).then(|| CutoverCheck::blocker(OBJECTS, message, advice)))
}
