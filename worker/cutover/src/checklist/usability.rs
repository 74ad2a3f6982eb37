//! Adds the lines about whether the application works on the new side: its accounts, and its SQL.
use dm_proto::{
    cutover::{APPLICATION_CHECK, Risk},
    pb::QueryCheck,
};
use dm_worker_db::{failure::Failure, problem::Problem};
use dm_worker_objects::{
    MigratedObject,
    accounts::{Account, SwitchFacts, check_access},
    read_migrated_objects,
};

use super::{
    application::{Sides, check_application},
    result::{Checklist, unless_allowed},
};
use crate::{
    logins::is_admin,
    topology::{Side, Topology},
};

/// Checks each subtask. With a `request` of `check-queries`, checks only the SQL.
pub(super) async fn check_usability(
    topology: &Topology,
    list: &Checklist,
    request: Option<&QueryCheck>,
) -> Result<Vec<Problem>, Failure> {
    let mut lines = Vec::new();
    for channel in topology.channels() {
        let Some((old, new)) = list.surveys.get(&channel.from).zip(list.surveys.get(&channel.to)) else {
            continue;
        };
        let omits_rejected_objects = topology.tolerance().covers_all(&channel.subtask);
        let was_replicated_to = !topology.channels_to(&channel.from).is_empty();
        let old_name = match topology.servers_of(Side::Old).len() {
            1 => format!("the {}", topology.name_of(Side::Old)),
            _ => old.server.to_string(),
        };
        let sides = Sides { channel, old, new, omits_rejected_objects, was_replicated_to, old_name };
        let objects = read_migrated_objects(&channel.source, &channel.subtask).await?;

        if request.is_none() {
            let found = check_accounts(topology, list, &sides, &objects).await;
            lines.extend(apply_allowance(topology, Risk::Accounts, "accounts", found));
        }

        let subtasks = topology.channels().len() as u32;
        let found = Box::pin(check_application(&sides, &objects, list.occasion, request, subtasks)).await;
        lines.extend(if request.is_some() {
            found?
        } else {
            apply_allowance(topology, Risk::Application, APPLICATION_CHECK, found)
        });
    }
    Ok(lines)
}

async fn check_accounts(
    topology: &Topology,
    list: &Checklist,
    Sides { channel, old, .. }: &Sides<'_>,
    objects: &[MigratedObject],
) -> Result<Vec<Problem>, Failure> {
    let active = old.sessions.iter().filter(|session| old.schemas.contains(&session.database));
    let switch = SwitchFacts {
        is_admin: &|account: &Account| is_admin(topology, account),
        active_users: active.map(|session| session.user.clone()).collect(),
        unlocked: list.plan.server(&channel.to).unlock,
        unlocks_prepared: topology.options.stop_writes().is_enforced(),
        objects,
        is_back: topology.options.back,
        is_before_copy: topology.is_before_copy,
    };
    let lines = check_access(&channel.source, &channel.subtask, &switch).await?;
    Ok(lines.into_iter().map(|line| channel.adapt_line(line)).collect())
}

/// Lets `--allow` turn the blockers into warnings. They never block the way back, which leads to a server on which the
/// application has worked.
fn apply_allowance(
    topology: &Topology,
    risk: Risk,
    name: &str,
    found: Result<Vec<Problem>, Failure>,
) -> Vec<Problem> {
    let options = &topology.options;
    let is_waived = options.back || (risk == Risk::Accounts && options.allows(Risk::Objects));
    let apply = |mut line: Problem| {
        let was_blocker = line.is_blocker();
        line.tolerate();
        if was_blocker && !is_waived { unless_allowed(options, risk, line) } else { line }
    };

    let lines = found.unwrap_or_else(|failure| vec![Problem::from_failure(name, &failure)]);
    lines.into_iter().map(apply).collect()
}
