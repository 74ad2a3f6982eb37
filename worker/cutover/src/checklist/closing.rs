//! Decides which accounts, events and settings a switch changes, and describes that for the operator.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{advice::Advice, cutover::Risk, pb::StopWrites};
use dm_worker_db::{
    problem::Problem,
    server::{Capability, DURABILITY_SETTINGS},
};
use dm_worker_objects::accounts::{Account, Login};

use super::{
    method::Method,
    opening::describe_withdrawn,
    privileges::{alternative_to_super, barrier_grants},
    result::{Checklist, unless_allowed},
    survey::Survey,
};
use crate::{
    barrier::Barrier,
    logins::{is_admin, names_account},
    names::format_list,
    plan::ServerPlan,
    topology::{Side, Topology},
};

const NAME: &str = "accounts";

/// Plans the closing of a server of either side, and completes the survey's description of the writers' sessions.
/// `surveys` must have the old side if this is the new side.
pub(crate) fn plan_closing(
    topology: &Topology,
    surveys: &BTreeMap<String, Survey>,
    survey: &mut Survey,
) -> ServerPlan {
    survey.method = match survey.server.side {
        Side::Old => Method::for_old_side(&topology.options, &survey.info, &survey.clients),
        Side::New => method_for_new_side(topology, surveys, survey),
    };

    let has_barrier = survey.method.wants_barrier && barrier_grants(topology, survey).is_empty();
    if has_barrier {
        // The barrier rejects the writes of other databases' events to the migrated tables, and lets their other work
        // continue. Only the events of the migrated databases are therefore disabled.
        survey.events.retain(|event| survey.schemas.contains(&event.name.schema));
    }
    survey.writers.spares_unknown_sessions =
        has_barrier || (survey.server.side == Side::New && !survey.clients.is_dedicated);

    let writers = &survey.method.locked;
    let lock: BTreeSet<Account> =
        writers.iter().filter(|login| !login.locked).map(|login| login.account.clone()).collect();
    // Locking an account spares its open sessions, so the writers are also disconnected. That is not needed for the new
    // side's locked accounts, which have never been used, or were disconnected before.
    let connected = writers.iter().filter(|login| !login.locked || survey.server.side == Side::Old);
    let users: BTreeSet<String> = connected.map(|login| login.account.user.clone()).collect();
    let names = survey.logins.iter().flatten().map(|login| login.account.user.clone());
    survey.writers.named_users = users.contains("").then(|| names.collect());
    // A TiDB node lists only its own sessions, so the switch does not try to disconnect anybody there.
    survey.writers.users = if survey.info.is_tidb() { BTreeSet::new() } else { users };

    ServerPlan {
        unlock: lock.clone(),
        lock,
        events: survey.events.clone(),
        read_only: survey.method.read_only,
        barrier: has_barrier.then(|| Barrier::new(topology, &survey.server.key, &survey.schemas)),
        lax_settings: if survey.info.can(Capability::SetDurability) {
            lax_settings(survey).into_iter().collect()
        } else {
            BTreeMap::new()
        },
        ..ServerPlan::for_server(&survey.info)
    }
}

/// Chooses how the new side stays closed until the switch. `surveys` must have the old side.
fn method_for_new_side(topology: &Topology, surveys: &BTreeMap<String, Survey>, survey: &Survey) -> Method {
    let method = Method::for_accounts(&topology.options, &survey.clients);

    // An application that fails over by itself uses the same user name on both sides. If that user stays unlocked here,
    // only a barrier keeps the application from writing before the switch.
    let old_side = surveys.values().filter(|old| old.server.side == Side::Old);
    let old_users =
        BTreeSet::from_iter(old_side.flat_map(|old| &old.clients.writers).map(|login| &login.account.user));
    let is_reachable = method.shared.iter().any(|Login { account, .. }| {
        old_users.contains(&account.user) && !account.is_default_administrator()
    });

    let wants_barrier = is_reachable && !survey.info.is_tidb() && !topology.options.allows(Risk::OpenWriters);
    Method { wants_barrier, ..method }
}

/// Returns the settings under which a crash can lose commits.
pub(super) fn lax_settings(survey: &Survey) -> Vec<(String, u64)> {
    DURABILITY_SETTINGS
        .iter()
        .filter_map(|name| Some(((*name).to_owned(), survey.info.non_durable_value(name)?)))
        .collect()
}

/// Adds the lines about who is locked out, and how.
pub(super) fn describe_closing(topology: &Topology, Checklist { checks, plan, surveys, .. }: &mut Checklist) {
    for survey in surveys.values().filter(|survey| !survey.events.is_empty()) {
        let events = format_list(survey.events.iter().map(|event| &event.name));
        checks.push(Problem::passed(
            "objects",
            format!("these events will be disabled on {}: {events}", survey.server),
        ));
    }

    if !topology.options.stop_writes().is_enforced() {
        let message = "no account will be locked, so the switch cannot prove that writes have stopped, and both sides stay writable";
        return checks.push(Problem::warning(
            NAME,
            message,
            "Make sure that every client is stopped, including scheduled jobs.",
        ));
    }

    for survey in surveys.values() {
        checks.extend(describe_barrier(topology, survey, &plan.server(&survey.server.key)));
    }

    let locks_accounts = topology.options.stop_writes() == StopWrites::Accounts;
    if surveys.values().any(|survey| survey.logins.is_none()) {
        if !locks_accounts {
            return;
        }
        return checks.push(Problem::warning(
            NAME,
            "the accounts to lock are unknown",
            "Grant the missing privileges first.",
        ));
    }
    if locks_accounts {
        for survey in topology.servers.iter().filter_map(|server| surveys.get(&server.key)) {
            checks.extend(describe_server(topology, survey, &plan.server(&survey.server.key)));
        }
    }

    let exists = |admin: &str| {
        surveys
            .values()
            .flat_map(|survey| survey.logins.iter().flatten())
            .any(|login| names_account(admin, &login.account))
    };
    for admin in topology.options.admins.iter().filter(|admin| !exists(admin)) {
        checks.push(Problem::warning(
            NAME,
            format!("`--admin {admin}` matches no account"),
            "Use the form USER or USER@HOST.",
        ));
    }

    for channel in topology.channels() {
        if let Some((old, new)) = surveys.get(&channel.from).zip(surveys.get(&channel.to)) {
            checks.extend(describe_withdrawn(plan, old, new));
        }
    }
}

/// Returns the line about the write barrier, or about the writers that remain without one.
fn describe_barrier(topology: &Topology, survey: &Survey, plan: &ServerPlan) -> Option<Problem> {
    let Survey { server, method, account, .. } = survey;
    let databases = format_list(&survey.schemas);
    let shared = format_list(method.shared.iter().map(|login| match format_list(&login.other_uses) {
        uses if uses.is_empty() => login.account.to_string(),
        uses => format!("{} (also uses {uses})", login.account),
    }));

    let mut writers = method.gaps.clone();
    if !method.shared.is_empty() {
        let reason = if survey.cannot_kill_sessions() {
            "whose sessions the service does not let anybody close"
        } else {
            "that other databases or replicas need"
        };
        writers.push(format!("the accounts {reason}: {shared}"));
    }
    let writers = writers.join("; ");

    if plan.barrier.is_some() {
        let time = if server.side == Side::Old { "from the switch on" } else { "until the switch" };
        let mut message =
            format!("a write barrier will close the migrated tables of {databases} on {server} {time}");
        if !method.shared.is_empty() {
            message += &format!(", and these accounts stay unlocked: {shared}");
        }
        if server.side == Side::Old {
            message += ". The barrier adds three triggers to each table";
        }
        return Some(Problem {
            is_consequence: server.side == Side::Old || !topology.options.back,
            ..Problem::passed(NAME, message)
        });
    }

    let is_requested = server.side == Side::Old && topology.options.stop_writes() == StopWrites::Databases;
    let message = format!("on {server}, these can still write to {databases}: {writers}");
    if !method.wants_barrier {
        let is_waived =
            server.side == Side::Old && method.leaves_writers() && topology.options.allows(Risk::OpenWriters);
        return is_waived.then(|| Problem::warning(NAME, message, "Make sure that they do not."));
    }

    let mut advice = Advice::from(format!(
        "Run this SQL on {server}, so that a write barrier can close only the migrated tables."
    ))
    .or_with_script(format!(
        "Run the script on {server}, so that a write barrier can close only the migrated tables."
    ));
    advice += alternative_to_super(&survey.info);
    let mut grants = barrier_grants(topology, survey);
    if is_requested {
        return Some(
            Problem::blocker(
                "privileges",
                format!("account {account} cannot create a write barrier on {server}"),
                advice,
            )
            .with_grants(server.scope(), grants),
        );
    }

    if !method.shared.is_empty() && !survey.cannot_kill_sessions() {
        advice += " Or name those accounts with `--admin` if they never write there, or lock them with `--allow shared-accounts`.";
        // The users of a hidden database count as writers, because it may have routines that write. These privileges
        // let the checklist see whether it has any.
        if !survey.sees_all_databases() {
            grants.push(format!("GRANT SELECT, TRIGGER, SHOW VIEW ON *.* TO {}", account.quoted()));
        }
    }

    if !method.leaves_writers() {
        return None;
    }
    let warning = Problem::warning(NAME, message, advice).with_grants(server.scope(), grants);
    Some(if server.side == Side::Old && plan.read_only.is_none() {
        unless_allowed(&topology.options, Risk::OpenWriters, warning)
    } else {
        warning
    })
}

fn describe_server(topology: &Topology, survey: &Survey, plan: &ServerPlan) -> Vec<Problem> {
    let server = &survey.server;
    let locked = format_list(&plan.lock);
    let setting = match (plan.read_only, &plan.barrier) {
        (Some(_), _) => "become read-only",
        (None, Some(_)) => "stay writable for other databases",
        (None, None) => "stay writable for other accounts",
    };

    let mut checks = vec![match (server.side, plan.lock.is_empty()) {
        (Side::Old, false) => Problem::passed(
            NAME,
            format!("{server} will {setting}, and these accounts will be locked and disconnected: {locked}"),
        ),
        (Side::Old, true) if plan.barrier.is_some() => {
            Problem::passed(NAME, format!("no account will be locked on {server}"))
        }
        (Side::Old, true) => Problem::warning(
            NAME,
            format!("{server} has no writing account to lock, and will {setting}"),
            "Check that the application uses neither the task's account nor one in `--admin`.",
        ),
        (Side::New, false) if plan.lock.iter().all(Account::is_default_administrator) => Problem::passed(
            NAME,
            format!("these administrators will be locked on {server} during the switch: {locked}"),
        ),
        (Side::New, false) => Problem::warning(
            NAME,
            format!(
                "these accounts can already write on {server}, and will be locked during the switch: {locked}"
            ),
            "Lock the application's accounts there now; the switch unlocks them. Name administrators with `--admin`.",
        ),
        (Side::New, true) if !survey.method.shared.is_empty() => {
            Problem::passed(NAME, format!("no account will be locked on {server}"))
        }
        (Side::New, true) => {
            Problem::passed(NAME, format!("the application cannot write on {server} before the switch"))
        }
    }];

    let keeps_admin =
        survey.logins.iter().flatten().any(|login| !login.locked && is_admin(topology, &login.account));
    if server.side == Side::Old
        && !plan.lock.is_empty()
        && !keeps_admin
        && !survey.method.shared.iter().any(|login| login.writes_globally)
    {
        let message = format!(
            "no administrator is exempt on {server}, so only the task's account may be able to reopen it"
        );
        checks.push(Problem::warning(NAME, message, "Name your own account with `--admin`."));
    }
    checks
}
