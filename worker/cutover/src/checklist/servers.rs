//! Checks that the old side can be closed, and what concerns both servers.
use std::{collections::BTreeSet, time::Duration};

use dm_binlog::Flavor;
use dm_proto::{cutover::Risk, pb::StopWrites};
use dm_worker_db::{failure::Failure, problem::Problem, server::Capability};
use dm_worker_objects::EventState;

use super::{
    closing::lax_settings,
    result::{Checklist, unless_allowed},
    roles::check_role,
    settings::compare_settings,
    survey::Survey,
};
use crate::{
    gate::{Link, check_user_locks},
    logins::is_admin,
    names::format_list,
    plan::ServerPlan,
    sessions::undecided_xa,
    topology::Topology,
};

const NAME: &str = "servers";

/// A prepared XA transaction is a blocker if it stays prepared for this many grace periods. The switch itself waits for
/// only one such period.
const XA_WAITS: usize = 5;
/// The checklist announces the next execution of an event with at least this interval.
const RARE_EVENT_INTERVAL: Duration = Duration::from_secs(3600);

/// Checks for writes that locking accounts would not stop, and for transactions that closing would have to wait for.
pub(super) async fn check_old_server(
    link: &Link,
    topology: &Topology,
    survey: &Survey,
    plan: &ServerPlan,
) -> Result<Vec<Problem>, Failure> {
    let server = &survey.server;
    let locks_accounts = topology.options.stop_writes() == StopWrites::Accounts;

    let mut checks = Vec::new();
    checks.extend(check_role(&topology.options, server, &survey.info));
    checks.extend(check_user_locks(server, &survey.info));

    let needs_writes =
        topology.options.stop_writes().is_enforced() || topology.options.reverse || !survey.events.is_empty();
    if survey.info.is_on("super_read_only")
        && !survey.info.role().is_follower()
        && !checks.iter().any(Problem::is_blocker)
        && needs_writes
    {
        let check = Problem::blocker(
            NAME,
            format!("{server} has super_read_only, which rejects the switch's changes"),
            format!("Run this statement on {server}."),
        );
        checks.push(check.with_statements([survey.info.setting_statement("super_read_only", "OFF")]));
    }

    let has_account_lock =
        survey.info.version_at_least(if survey.info.flavor == Flavor::MariaDb { [10, 4] } else { [5, 7] });
    if locks_accounts && !has_account_lock {
        checks.push(Problem::blocker(
            NAME,
            format!("the version of {server} cannot lock accounts"),
            "Use `--stop-writes databases`, `--stop-writes manual` or `--stop-writes hook`.",
        ));
    }

    if !topology.is_before_copy {
        checks.extend(check_transactions(link, survey).await?);
    }
    if checks.is_empty() {
        checks.push(Problem::passed(NAME, format!("{server} can be closed")));
    }

    checks.extend(check_events(topology, survey, &survey.read_events(link).await?));

    let is_exempt = |user: &String| {
        *user == survey.account.user
            || survey
                .logins
                .iter()
                .flatten()
                .any(|login| login.account.user == *user && is_admin(topology, &login.account))
    };
    let sessions = survey.sessions.iter().filter(|session| survey.schemas.contains(&session.database));
    let users: BTreeSet<String> = sessions.map(|session| session.user.clone()).filter(is_exempt).collect();
    if locks_accounts && plan.barrier.is_none() && !users.is_empty() {
        let message = format!(
            "these users are active in migrated databases on {server}, and will not be locked: {}",
            format_list(users)
        );
        checks.push(Problem::warning(
            "accounts",
            message,
            "If the application logs in as one of them, give it an account of its own first.",
        ));
    }
    Ok(checks)
}

/// Returns the lines about the events that the switch may skip, or that it cannot see running.
fn check_events(topology: &Topology, survey: &Survey, events: &[EventState]) -> Vec<Problem> {
    let server = &survey.server;
    let mut checks = Vec::new();
    for event in &survey.events {
        let due_in =
            survey.schedules.get(&event.name).and_then(|schedule| schedule.due_in(RARE_EVENT_INTERVAL));
        if let Some(wait) = due_in
            && !topology.is_before_copy
            && wait < topology.options.timeout() * 4
        {
            let message = format!(
                "event {} falls due on {server} in {} s, and is skipped if that is during the pause",
                event.name,
                wait.as_secs()
            );
            checks.push(Problem::warning("objects", message, "Switch after it has run."));
        }
    }

    let replicated = Vec::from_iter(
        events.iter().filter(|event| event.is_replicated && survey.schemas.contains(&event.name.schema)),
    );
    if !replicated.is_empty() && !survey.info.role().is_follower() {
        let names = format_list(replicated.iter().map(|event| &event.name));
        let message = format!(
            "these events were replicated to {server} and do not run there, so they will stay disabled: {names}"
        );
        let line = Problem::warning(
            "objects",
            message,
            format!("Enable those that should run with this SQL on {server}."),
        );
        let line = line.with_statements(replicated.iter().flat_map(|event| event.alter_sql(true)));
        checks.push(if survey.info.has_writable_peers() {
            unless_allowed(&topology.options, Risk::ClusterEvents, line)
        } else {
            line
        });
    }
    checks
}

async fn check_transactions(link: &Link, survey: &Survey) -> Result<Vec<Problem>, Failure> {
    let server = &survey.server;
    let mut checks = Vec::new();

    let mut prepared =
        if survey.info.can(Capability::ListXaTransactions) { undecided_xa(link).await? } else { Vec::new() };
    for _ in 1..XA_WAITS {
        if !prepared.is_empty() {
            let still = undecided_xa(link).await?;
            prepared.retain(|id| still.contains(id));
        }
    }
    if !prepared.is_empty() {
        let advice = "Let the application commit or roll back the transactions that `XA RECOVER` lists.";
        checks.push(Problem::blocker(
            NAME,
            format!("{server} has prepared XA transactions: {}", format_list(prepared)),
            advice,
        ));
    }

    if survey.info.grants.has_global(&["PROCESS"]) {
        let sql =
            "SELECT trx_mysql_thread_id FROM information_schema.INNODB_TRX WHERE trx_rows_modified > 10000";
        let sessions: Vec<u64> = link.rows("list the open transactions", sql).await?;
        if !sessions.is_empty() {
            let message =
                format!("these sessions have large open transactions on {server}: {}", format_list(sessions));
            checks.push(Problem::warning(
                NAME,
                message,
                "Wait for them. Their rollback would be part of the pause.",
            ));
        }
    }
    Ok(checks)
}

/// Adds the lines that concern both servers of a subtask.
pub(super) fn compare_servers(topology: &Topology, Checklist { checks, surveys, .. }: &mut Checklist) {
    for channel in topology.channels() {
        let Some((old, new)) = surveys.get(&channel.from).zip(surveys.get(&channel.to)) else { continue };
        checks.extend(compare_settings(&old.variables, &new.variables, topology.options.back));
        checks.extend(check_durability(new));
        checks.extend(check_user_locks(&new.server, &new.info));

        if !old.sequences.is_empty() && new.info.flavor != Flavor::MariaDb {
            let message = format!(
                "these sequences are not migrated to {}: {}",
                new.server,
                format_list(&old.sequences)
            );
            checks.push(Problem::warning(
                "objects",
                message,
                "Check that the application does not need them.",
            ));
        }

        if old.info.server() == new.info.server() {
            if topology.options.stop_writes() == StopWrites::Accounts {
                let message = format!(
                    "{} is also {}, so locking an account would close both sides",
                    old.server, new.server
                );
                checks.push(Problem::blocker(
                    NAME,
                    message,
                    "Use `--stop-writes databases`, `--stop-writes manual` or `--stop-writes hook`.",
                ));
            }
            // Both sides share the server's status counters, so the switch's own statements would change them.
            surveys.entry(channel.from.clone()).and_modify(|old| old.statement_counts = None);
        }
    }
}

fn check_durability(new: &Survey) -> Option<Problem> {
    let lax: Vec<String> = lax_settings(new).into_iter().map(|(name, _)| name).collect();
    if lax.is_empty() || new.info.can(Capability::SetDurability) {
        return None;
    }

    let message =
        format!("a crash of {} right after the switch could lose the last replicated rows", new.server);
    Some(Problem::warning("settings", message, format!("Set {} to 1 there.", lax.join(" and "))))
}
