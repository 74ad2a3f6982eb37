//! Decides which accounts and events a switch opens on the new side. No account may gain access through it.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::config::ObjectGroup;
use dm_schema::TableName;
use dm_worker_db::{failure::Failure, problem::Problem, server::Role};
use dm_worker_objects::accounts::{Account, Login, held_accounts};

use super::survey::Survey;
use crate::{
    gate::Link,
    logins::{is_admin, read_logins_if_allowed},
    names::format_list,
    plan::{Plan, ReadOnly, ServerPlan},
    topology::{Channel, Topology},
};

/// Adds to `changes` what opens a server of the new side: the counterparts of what the switch closes on the old side,
/// and what the task or an earlier switch has closed on this server. `surveys` must have the old side.
pub(crate) async fn plan_opening(
    link: &Link,
    topology: &Topology,
    plan: &Plan,
    surveys: &BTreeMap<String, Survey>,
    survey: &Survey,
    changes: &mut ServerPlan,
) -> Result<(), Failure> {
    let earlier = plan.idle.get(&survey.server.key).cloned().unwrap_or_default();
    let mut events = BTreeSet::new();
    let mut accounts = earlier.lock;
    for channel in topology.channels_to(&survey.server.key) {
        let Some(old) = surveys.get(&channel.from) else { continue };

        accounts.extend(prepared_accounts(topology, old, survey));
        if !topology.is_before_copy || survey.info.grants.has_on_schema(topology.meta_schema(), &["SELECT"]) {
            accounts.extend(read_held_accounts(link, channel).await?);
        }
        accounts = &accounts - &withdrawn_accounts(plan, old);

        // An event that no scheduler has run must not wake up, unless it was enabled on this server before.
        let may_run = |name: &TableName| {
            !wakes_events(old, survey) || earlier.events.iter().any(|event| event.name == *name)
        };
        for event in &plan.server(&channel.from).events {
            events.extend(survey.counterparts(channel, &event.name)?.into_iter().filter(may_run));
        }

        let mut handed_over = Vec::new();
        for event in plan.opened.get(&channel.from).iter().flat_map(|opened| &opened.events) {
            handed_over.extend(survey.counterparts(channel, &event.name)?);
        }

        // A migrated event follows its counterpart, which the operator may have disabled since the earlier switch. Any
        // other event that the earlier switch has disabled here is enabled again. That includes an event whose
        // counterpart the earlier switch did not enable.
        let is_migrated = |name: &TableName| {
            channel.subtask.objects.contains(&ObjectGroup::Events)
                && survey.schemas.contains(&name.schema)
                && (handed_over.contains(name) || !plan.opened.contains_key(&channel.from))
        };
        events
            .extend(earlier.events.iter().map(|event| event.name.clone()).filter(|name| !is_migrated(name)));
    }

    changes.unlock.extend(accounts);
    changes.events = survey.read_events(link).await?;
    changes.events.retain(|event| !event.enabled && events.contains(&event.name));
    let can_clear_read_only = survey.info.is_read_only() && survey.info.role() != Role::Secondary;
    changes.read_only = can_clear_read_only.then_some(ReadOnly::Plain);
    if earlier.barrier.is_some() {
        changes.barrier = earlier.barrier;
    }

    if survey.info.is_tidb() && !changes.unlock.is_empty() {
        let logins = read_logins_if_allowed(link, Vec::new(), Vec::new()).await?.into_iter().flatten();
        let opened = logins.filter(|login| changes.unlock.contains(&login.account));
        changes.tls = opened.filter_map(|login| Some((login.account, login.tls?))).collect();
    }
    Ok(())
}

/// Returns the locked accounts of the `new` side that were prepared for the users of the `old` side.
fn prepared_accounts(topology: &Topology, old: &Survey, new: &Survey) -> Vec<Account> {
    let users = Vec::from_iter(old.logins.iter().flatten().filter(|login| {
        !login.is_system && !is_admin(topology, &login.account) && login.account != old.account
    }));

    let is_prepared =
        |login: &&Login| !login.is_system && users.iter().any(|user| is_counterpart(user, login));
    new.logins.iter().flatten().filter(is_prepared).map(|login| login.account.clone()).collect()
}

/// Returns whether only the new side runs the events that are enabled.
pub(super) fn wakes_events(old: &Survey, new: &Survey) -> bool {
    !old.info.is_on("event_scheduler") && new.info.is_on("event_scheduler")
}

/// Returns the accounts that the subtask has copied, and keeps locked until a switch.
pub(super) async fn read_held_accounts(link: &Link, channel: &Channel) -> Result<BTreeSet<Account>, Failure> {
    let subtask = channel.subtask.clone();
    let held = link.call("list the copied accounts", |conn| {
        Box::pin(async move { held_accounts(conn, &subtask).await })
    });
    Ok(held.await?.into_iter().collect())
}

/// Returns whether a locked account of the new side was prepared for a user of the old side. An account that only has the
/// same name was locked for another reason.
fn is_counterpart(old: &Login, new: &Login) -> bool {
    let reaches_further = match (old.writes_globally, new.writes_globally) {
        (true, true) => new.account.is_default_administrator(),
        (false, true) => true,
        (true, false) => false,
        (false, false) => !new.other_uses.is_subset(&old.other_uses),
    };
    let has_same_use =
        if new.has_write_grant { old.has_write_grant } else { old.has_access && new.has_access };
    old.account == new.account && !old.locked && new.locked && has_same_use && !reaches_further
}

/// Returns the accounts that the earlier switch has opened on a server, and that were dropped or locked there since.
fn withdrawn_accounts(plan: &Plan, old: &Survey) -> BTreeSet<Account> {
    let Some((opened, logins)) = plan.opened.get(&old.server.key).zip(old.logins.as_ref()) else {
        return BTreeSet::new();
    };
    let usable = logins.iter().filter(|login| !login.locked).map(|login| login.account.clone());
    &opened.unlock - &usable.collect()
}

/// Names the accounts that stay locked on the new side, because the operator has withdrawn them since the earlier switch.
pub(super) fn describe_withdrawn(plan: &Plan, old: &Survey, new: &Survey) -> Option<Problem> {
    let withdrawn = withdrawn_accounts(plan, old);
    if withdrawn.is_empty() {
        return None;
    }

    let message = format!(
        "these accounts were dropped or locked on {}, and will not be unlocked on {}: {}",
        old.server,
        new.server,
        format_list(&withdrawn)
    );
    Some(Problem::passed("accounts", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namesake_with_other_rights_is_no_counterpart() {
        let old = Login { account: Account::new("app", "%"), has_write_grant: true, ..Login::default() };
        let prepared = Login { locked: true, ..old.clone() };
        assert!(is_counterpart(&old, &prepared));
        for unrelated in [
            Login { has_write_grant: false, ..prepared.clone() },
            Login { writes_globally: true, ..prepared.clone() },
            Login { other_uses: [TableName::schema_only("payroll")].into(), ..prepared.clone() },
        ] {
            assert!(!is_counterpart(&old, &unrelated), "{unrelated:?}");
        }
    }
}
