//! Decides which accounts, events and settings a switch changes, and describes that for the operator.
use std::collections::BTreeSet;

use dm_proto::{config::ObjectGroup, pb::StopWrites};
use dm_schema::TableName;
use dm_worker_core::guards::format_name_list;
use dm_worker_db::{failure::Failure, problem::Problem, server::Capability};
use dm_worker_objects::accounts::{Account, Login, held_accounts};

use super::{Checklist, Survey, survey::NEW_TABLE};
use crate::{
    gate::Link,
    plan::{Plan, ReadOnly, ServerPlan},
    topology::{Channel, Side, Topology},
};

const NAME: &str = "accounts";
const DURABILITY_SETTINGS: [&str; 2] = ["innodb_flush_log_at_trx_commit", "sync_binlog"];

/// Returns whether an entry of `--admin`, `user` or `user@host` with optional quotes, names `account`.
fn names_account(admin: &str, account: &Account) -> bool {
    let unquote = |part: &str| part.trim_matches(['\'', '"', '`']).to_owned();
    let with_host = admin.rsplit_once('@').is_some_and(|(user, host)| {
        unquote(user) == account.user && unquote(host).eq_ignore_ascii_case(&account.host)
    });
    with_host || unquote(admin) == account.user
}

pub fn is_admin(topology: &Topology, account: &Account) -> bool {
    topology.options.admins.iter().any(|admin| names_account(admin, account))
}

/// Returns the accounts that closing must keep out, including those that are locked already.
pub fn writers<'a>(topology: &Topology, survey: &'a Survey) -> Vec<&'a Login> {
    let same_address = topology.servers.iter().filter(|server| server.address() == survey.server.address());
    let own: BTreeSet<&String> =
        same_address.map(|server| &server.endpoint.user).chain([&survey.account.user]).collect();
    let is_exempt = |login: &Login| {
        login.is_system || own.contains(&login.account.user) || is_admin(topology, &login.account)
    };
    survey.logins.iter().flatten().filter(|login| login.can_write && !is_exempt(login)).collect()
}

/// Plans the closing of a server of either side, and completes the survey's description of the writers' sessions.
pub fn plan_closing(topology: &Topology, survey: &mut Survey) -> ServerPlan {
    let writers = writers(topology, survey);
    let lock: BTreeSet<Account> =
        writers.iter().filter(|login| !login.locked).map(|login| login.account.clone()).collect();
    // Locking spares open sessions. The new side's locked accounts have never been used, or were disconnected before.
    let connected = writers.iter().filter(|login| !login.locked || survey.server.side == Side::Old);
    let users: BTreeSet<String> = connected.map(|login| login.account.user.clone()).collect();
    let names = survey.logins.iter().flatten().map(|login| login.account.user.clone());
    survey.writers.named_users = users.contains("").then(|| names.collect());
    // A TiDB node lists only its own sessions.
    survey.writers.users = if survey.info.is_tidb() { BTreeSet::new() } else { users };
    let closes_server = survey.server.side == Side::Old
        && topology.options.stop_writes() == StopWrites::Accounts
        && survey.is_dedicated()
        && survey.info.can(Capability::SetReadOnly)
        && !survey.info.is_on("read_only");
    let strictest =
        if survey.info.variable("super_read_only").is_empty() { ReadOnly::Plain } else { ReadOnly::Super };
    ServerPlan {
        unlock: lock.clone(),
        lock,
        events: survey.events.clone(),
        read_only: closes_server.then_some(strictest),
        lax_settings: lax_settings(survey)
            .into_iter()
            .filter(|_| survey.info.can(Capability::SetDurability))
            .collect(),
        ..ServerPlan::default()
    }
}

/// Returns the settings under which a crash can lose commits.
pub fn lax_settings(survey: &Survey) -> Vec<(String, u64)> {
    let values = DURABILITY_SETTINGS
        .iter()
        .filter_map(|name| Some(((*name).to_owned(), survey.info.variable(name).parse().ok()?)));
    values.filter(|(_, value)| *value != 1 && !survey.info.is_tidb()).collect()
}

/// Adds to `changes` what opens a server of the new side: the counterparts of what the switch closes on the old side,
/// and what the task or an earlier switch has closed on this server.
pub async fn plan_opening(
    link: &Link,
    topology: &Topology,
    plan: &Plan,
    survey: &Survey,
    changes: &mut ServerPlan,
) -> Result<(), Failure> {
    let earlier = plan.idle.get(&survey.server.key).cloned().unwrap_or_default();
    let mut events = BTreeSet::new();
    changes.unlock.extend(earlier.lock);
    for channel in topology.channels() {
        if channel.to != survey.server.key {
            continue;
        }
        let (old, subtask) = (plan.server(&channel.from), channel.subtask.clone());
        let counterparts =
            survey.logins.iter().flatten().filter(|login| login.locked && old.lock.contains(&login.account));
        changes.unlock.extend(counterparts.map(|login| login.account.clone()));
        for event in &old.events {
            let databases = channel.rules.target_databases(&TableName::schema_only(&event.name.schema))?;
            events.extend(
                databases
                    .into_iter()
                    .map(|database| TableName::new(survey.stored_name(database).schema, &event.name.table)),
            );
        }
        // A migrated event follows its counterpart, which the operator may have disabled since the earlier switch.
        let is_migrated = |name: &TableName| {
            subtask.objects.contains(&ObjectGroup::Events) && survey.schemas.contains(&name.schema)
        };
        events
            .extend(earlier.events.iter().map(|event| event.name.clone()).filter(|name| !is_migrated(name)));
        changes.unlock.extend(
            link.call("list the copied accounts", |conn| {
                Box::pin(async move { held_accounts(conn, &subtask).await })
            })
            .await?,
        );
    }
    changes.events = survey.read_events(link).await?;
    changes.events.retain(|event| !event.enabled && events.contains(&event.name));
    changes.read_only = (survey.info.is_on("read_only") && !survey.info.is_tidb()).then_some(ReadOnly::Plain);
    Ok(())
}

pub fn list(accounts: impl IntoIterator<Item = impl ToString>) -> String {
    format_name_list(&accounts.into_iter().map(|account| account.to_string()).collect::<Vec<_>>())
}

/// Adds the lines about who is locked out, and how.
pub fn describe_closing(topology: &Topology, Checklist { checks, plan, surveys }: &mut Checklist) {
    for survey in surveys.values().filter(|survey| !survey.events.is_empty()) {
        let events = list(survey.events.iter().map(|event| &event.name));
        checks.push(Problem::passed(
            "objects",
            format!("these events will be disabled on {}: {events}", survey.server),
        ));
    }
    if topology.options.stop_writes() != StopWrites::Accounts {
        let message = "no account will be locked, so the switch cannot prove that writes have stopped, and both sides stay writable";
        return checks.push(Problem::warning(
            NAME,
            message,
            "Make sure that every client is stopped, including scheduled jobs.",
        ));
    }
    if surveys.values().any(|survey| survey.logins.is_none()) {
        return checks.push(Problem::warning(
            NAME,
            "the accounts to lock are unknown",
            "Grant the missing privileges first.",
        ));
    }
    for survey in topology.servers.iter().filter_map(|server| surveys.get(&server.key)) {
        checks.extend(describe_server(topology, survey, &plan.server(&survey.server.key)));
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
        checks.extend(surveys.get(&channel.to).and_then(|new| check_counterparts(channel, plan, new)));
    }
}

/// Warns about the old side's writers that could not log in to the new side after the switch.
fn check_counterparts(channel: &Channel, plan: &Plan, new: &Survey) -> Option<Problem> {
    let (mut absent, unlock) = (plan.server(&channel.from).lock, plan.server(&channel.to).unlock);
    absent.retain(|account| {
        let same_user: Vec<&Login> =
            new.logins.iter().flatten().filter(|login| login.account.user == account.user).collect();
        let will_be_copied = same_user.is_empty() && channel.subtask.objects.contains(&ObjectGroup::Accounts);
        !will_be_copied && same_user.iter().all(|login| login.locked && !unlock.contains(&login.account))
    });
    let message =
        format!("these writing accounts are missing or stay locked on {}: {}", new.server, list(&absent));
    let advice = "Create or unlock the accounts that the application needs there, or add `accounts` to the task's `objects`.";
    (!absent.is_empty()).then(|| Problem::warning(NAME, message, advice))
}

fn describe_server(topology: &Topology, survey: &Survey, plan: &ServerPlan) -> Vec<Problem> {
    let (server, locked) = (&survey.server, list(&plan.lock));
    let setting =
        if plan.read_only.is_some() { "become read-only" } else { "stay writable for other accounts" };
    let mut checks = vec![match (server.side, plan.lock.is_empty()) {
        (Side::Old, false) => Problem::passed(
            NAME,
            format!("{server} will {setting}, and these accounts will be locked and disconnected: {locked}"),
        ),
        (Side::Old, true) => Problem::warning(
            NAME,
            format!("{server} has no writing account to lock, and will {setting}"),
            "Check that the application uses neither the task's account nor one in `--admin`.",
        ),
        (Side::New, false) => Problem::warning(
            NAME,
            format!(
                "these accounts can already write on {server}, and will be locked during the switch: {locked}"
            ),
            "Lock the application's accounts there now; the switch unlocks them. Name administrators with `--admin`.",
        ),
        (Side::New, true) => {
            Problem::passed(NAME, format!("the application cannot write on {server} before the switch"))
        }
    }];
    if !plan.lock.is_empty() && !survey.info.grants.has_on_schema(NEW_TABLE, &["SELECT"]) {
        let message = format!(
            "account {} cannot see all databases on {server}, so their users count as writers",
            survey.account
        );
        let check = Problem::warning(
            NAME,
            message,
            format!("If other applications use {server}, run this statement there."),
        );
        checks.push(check.with_statements([format!(
            "GRANT SELECT, TRIGGER, SHOW VIEW ON *.* TO {}",
            survey.account.quoted()
        )]));
    }
    let keeps_admin =
        survey.logins.iter().flatten().any(|login| !login.locked && is_admin(topology, &login.account));
    if server.side == Side::Old && !plan.lock.is_empty() && !keeps_admin {
        let message = format!(
            "no administrator is exempt on {server}, so only the task's account may be able to reopen it"
        );
        checks.push(Problem::warning(NAME, message, "Name your own account with `--admin`."));
    }
    checks
}
