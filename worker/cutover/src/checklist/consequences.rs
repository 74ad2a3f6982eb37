//! Names the events, searches and accounts that behave differently after a switch, although all data is equal.

use dm_proto::error::shell_word;
use dm_worker_check::describe_full_text_change;
use dm_worker_db::problem::Problem;

use super::{opening::wakes_events, result::Checklist, survey::Survey};
use crate::{names::format_list, plan::Plan, topology::Topology};

pub(super) fn describe_consequences(
    topology: &Topology,
    Checklist { checks, plan, surveys, .. }: &mut Checklist,
) {
    for channel in topology.channels() {
        let Some((old, new)) = surveys.get(&channel.from).zip(surveys.get(&channel.to)) else { continue };
        let mut lines = Vec::from_iter(describe_scheduler(plan, old, new));
        lines.extend(describe_restart(old, new));
        lines.extend(describe_foreign_events(old));
        lines.extend(describe_full_text_change(
            "application",
            &Vec::from_iter(old.full_text_tables.iter().map(ToString::to_string)),
        ));
        lines.extend(describe_lockouts(topology, plan, old, new));
        checks.extend(lines.into_iter().map(Problem::shown_before_switch));
    }
}

/// A process that has detected MariaDB keeps sending its syntax, such as `INSERT ... RETURNING`, after it has reconnected.
fn describe_restart(old: &Survey, new: &Survey) -> Option<Problem> {
    if old.info.flavor == new.info.flavor && old.info.is_tidb() == new.info.is_tidb() {
        return None;
    }
    let message = format!(
        "restart the application at the switch: drivers and ORMs cache the features of {}",
        old.info.product_name()
    );
    Some(Problem::warning("application", message, ""))
}

/// Names the events that would start or stop running, because only one side has a scheduler.
fn describe_scheduler(plan: &Plan, old: &Survey, new: &Survey) -> Option<Problem> {
    let mut events = Vec::from_iter(
        old.events.iter().map(|event| &event.name).filter(|name| old.schemas.contains(&name.schema)),
    );

    let (message, advice) = if wakes_events(old, new) {
        let enabled = plan.server(&new.server.key).events;
        events.retain(|name| enabled.iter().all(|event| event.name.table != name.table));
        (
            format!(
                "event_scheduler is OFF on {}, so these events have not been running, and stay disabled",
                old.server
            ),
            "If one should run, enable it after the switch with ALTER EVENT.".to_owned(),
        )
    } else if wakes_events(new, old) && !new.info.is_tidb() {
        (
            format!("event_scheduler is OFF on {}, so these events stop running", new.server),
            format!("{}.", new.info.setting_advice(new.server.scope(), "event_scheduler", "ON")),
        )
    } else {
        return None;
    };

    if events.is_empty() {
        return None;
    }
    Some(Problem::warning("settings", format!("{message}: {}", format_list(events)), advice))
}

fn describe_foreign_events(old: &Survey) -> Option<Problem> {
    if old.foreign_events.is_empty() || !old.info.is_on("event_scheduler") {
        return None;
    }

    let message = format!(
        "these events of other databases use the migrated tables, and will do their work on neither side: {}",
        format_list(&old.foreign_events)
    );
    let advice = "Create them on the new side after the switch.";
    Some(Problem::warning("objects", message, advice))
}

/// Names the locked accounts that lose more than the new side gives them.
fn describe_lockouts(topology: &Topology, plan: &Plan, old: &Survey, new: &Survey) -> Vec<Problem> {
    let locked = plan.server(&old.server.key).lock;
    let mut lines = Vec::new();

    let users =
        old.method.locked.iter().filter(|login| login.reaches_staying && locked.contains(&login.account));
    let users = Vec::from_iter(users.map(|login| &login.account));
    // On the way back, the line `reverse` already names the tables that stay, so this warning is omitted.
    if !users.is_empty() && !old.excluded_tables.is_empty() && !topology.options.back {
        let message = format!(
            "locking {} also ends the access to these excluded tables: {}",
            format_list(users),
            format_list(&old.excluded_tables)
        );
        lines.push(Problem::warning(
            "accounts",
            message,
            "`--stop-writes databases` closes only the migrated tables.",
        ));
    }

    // Each server has its own administrators, so the task neither copies nor requires them. A remote client that logs
    // in as one may thus find no account on the new side.
    for account in locked.iter().filter(|account| account.is_default_administrator() && !account.is_local()) {
        if new.logins.as_ref().is_some_and(|logins| logins.iter().all(|login| login.account != *account)) {
            let message = format!(
                "{account} is locked, and {} has no such account, so its clients can log in to neither side",
                new.server
            );
            let advice = format!("To keep it unlocked, add `--admin {}`.", shell_word(&account.user));
            lines.push(Problem::warning("accounts", message, advice));
        }
    }
    lines
}
