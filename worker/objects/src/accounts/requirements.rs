//! The privileges that the task's account needs on the target to copy accounts.
use std::collections::{BTreeMap, BTreeSet};

use super::{
    catalog::AccountCatalog,
    plan::Step,
    right::{GRANT_OPTION, Level, Right, escape_pattern},
};

/// Returns the rights that a step needs and that the task's account lacks.
pub(super) fn missing_rights(step: &Step, target: &AccountCatalog) -> Vec<Right> {
    let mut needed = match step {
        Step::Grant(right) | Step::Revoke(right) => rights_to_grant(right, target),
        Step::DefaultRoles(_) if target.is_mariadb => {
            vec![Right::privilege(Level::Database("mysql".to_owned()), "UPDATE")]
        }
        _ => vec![Right::privilege(Level::Global, "CREATE USER")],
    };
    needed.retain(|right| !target.has_right(&target.own, right));
    needed
}

fn rights_to_grant(right: &Right, target: &AccountCatalog) -> Vec<Right> {
    let has = |right: &Right| target.has_right(&target.own, right);
    let with_option = |level: Level, name: &str| {
        vec![Right::privilege(level.clone(), name), Right::privilege(level, GRANT_OPTION)]
    };

    match right {
        Right::Privilege { level: Level::Column(table, _), name } => {
            with_option(Level::Table(table.clone()), name)
        }
        Right::Privilege { level, name } => with_option(level.clone(), name),
        Right::PartialRevoke { name, .. } => with_option(Level::Global, name),
        Right::Dynamic { name, .. } => vec![Right::Dynamic { name: name.clone(), grantable: true }],
        Right::Proxy { account, .. } => {
            let is_wildcard = |right: &Right| matches!(right, Right::Proxy { account, grantable: true } if account.user.is_empty());
            let needed = Right::Proxy { account: account.clone(), grantable: true };
            if target.rights(&target.own).iter().any(is_wildcard) { Vec::new() } else { vec![needed] }
        }
        Right::Role { role, .. } => {
            let admin = Right::Role { role: role.clone(), grantable: true };
            if target.is_mariadb {
                // The creator of a role becomes its administrator, so a role that the task has yet to create needs no
                // right.
                if target.accounts.contains_key(role) { vec![admin] } else { Vec::new() }
            } else if has(&admin) || has(&Right::privilege(Level::Global, "SUPER")) {
                Vec::new()
            } else {
                vec![Right::Dynamic { name: "ROLE_ADMIN".to_owned(), grantable: false }]
            }
        }
    }
}

/// Returns the statements that give `rights` to the task's account.
pub(super) fn grant_statements(rights: &BTreeSet<Right>, target: &AccountCatalog) -> Vec<String> {
    let own = target.own.quoted();
    let mut statements = Vec::new();
    let mut by_level: BTreeMap<Level, BTreeSet<&str>> = BTreeMap::new();
    for right in rights {
        match right {
            Right::Privilege { level, name } => {
                if *level == Level::Global || !rights.contains(&Right::privilege(Level::Global, name)) {
                    by_level.entry(level_to_advise(level, target)).or_default().insert(name);
                }
            }
            _ => statements.push(right.grant_sql(&own)),
        }
    }

    for (level, mut names) in by_level {
        // A new database-level grant hides the grants with a wider pattern, so it has to repeat their privileges.
        if matches!(&level, Level::Database(name) if name != "mysql") {
            names.extend(target.rights(&target.own).iter().filter_map(|held| match held {
                Right::Privilege { level: wider @ Level::Database(_), name }
                    if *wider != level && wider.overlaps(&level.object(), target.names) =>
                {
                    Some(name.as_str())
                }
                _ => None,
            }));
        }
        statements.push(format!("GRANT {} ON {} TO {own}", Vec::from_iter(names).join(", "), level.sql()));
    }
    statements
}

/// Returns an object's database instead of the object, which may not exist yet.
fn level_to_advise(level: &Level, target: &AccountCatalog) -> Level {
    match level {
        Level::Global | Level::Database(_) => level.clone(),
        _ if target.names.literal_names => Level::Database(level.object().schema),
        _ => Level::Database(escape_pattern(&level.object().schema)),
    }
}
