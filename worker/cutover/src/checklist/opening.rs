//! Decides which accounts and events a switch opens on the new side. No account may gain access through it.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::config::ObjectGroup;
use dm_schema::TableName;
use dm_worker_db::{failure::Failure, problem::Problem, server::Role};
use dm_worker_objects::accounts::{Account, Login, held_accounts};

use super::{Survey, closing::list, survey::read_logins_if_allowed};
use crate::{
    gate::Link,
    plan::{Plan, ReadOnly, ServerPlan},
    topology::{Channel, Topology},
};

/// Adds to `changes` what opens a server of the new side: the counterparts of what the switch closes on the old side,
/// and what the task or an earlier switch has closed on this server. `surveys` must have the old side.
pub async fn plan_opening(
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
        let counterparts = survey
            .logins
            .iter()
            .flatten()
            .filter(|new| old.clients.writers.iter().any(|old| is_counterpart(old, new)));
        accounts.extend(counterparts.map(|login| login.account.clone()));
        accounts.extend(read_held_accounts(link, channel).await?);
        accounts = &accounts - &withdrawn_accounts(plan, old);
        for event in &plan.server(&channel.from).events {
            events.extend(survey.counterparts(channel, &event.name)?);
        }
        // A migrated event follows its counterpart, which the operator may have disabled since the earlier switch.
        let is_migrated = |name: &TableName| {
            channel.subtask.objects.contains(&ObjectGroup::Events) && survey.schemas.contains(&name.schema)
        };
        events
            .extend(earlier.events.iter().map(|event| event.name.clone()).filter(|name| !is_migrated(name)));
    }
    changes.unlock.extend(accounts);
    changes.events = survey.read_events(link).await?;
    changes.events.retain(|event| !event.enabled && events.contains(&event.name));
    changes.read_only =
        (survey.info.is_read_only() && survey.info.role() != Role::Secondary).then_some(ReadOnly::Plain);
    changes.barrier = earlier.barrier.or(changes.barrier.take());
    if survey.info.is_tidb() && !changes.unlock.is_empty() {
        let logins = read_logins_if_allowed(link, Vec::new(), Vec::new()).await?.into_iter().flatten();
        let opened = logins.filter(|login| changes.unlock.contains(&login.account));
        changes.tls = opened.filter_map(|login| Some((login.account, login.tls?))).collect();
    }
    Ok(())
}

/// Returns the accounts that the subtask has copied, and keeps locked until a switch.
pub async fn read_held_accounts(link: &Link, channel: &Channel) -> Result<BTreeSet<Account>, Failure> {
    let subtask = channel.subtask.clone();
    let held = link.call("list the copied accounts", |conn| {
        Box::pin(async move { held_accounts(conn, &subtask).await })
    });
    Ok(held.await?.into_iter().collect())
}

/// Returns whether a locked account of the new side was prepared for a writer of the old side. An account that only has the
/// same name was locked for another reason.
fn is_counterpart(old: &Login, new: &Login) -> bool {
    let reaches_further = match (old.writes_globally, new.writes_globally) {
        (true, true) => new.account.is_default_administrator(),
        (false, true) => true,
        (true, false) => false,
        (false, false) => !new.other_uses.is_subset(&old.other_uses),
    };
    old.account == new.account && !old.locked && new.locked && new.has_write_grant && !reaches_further
}

/// Returns the accounts that the earlier switch has opened on a server, and that were dropped or locked there since.
fn withdrawn_accounts(plan: &Plan, old: &Survey) -> BTreeSet<Account> {
    let Some((opened, logins)) = plan.opened.get(&old.server.key).zip(old.logins.as_ref()) else {
        return BTreeSet::new();
    };
    let usable = logins.iter().filter(|login| !login.locked).map(|login| login.account.clone());
    &opened.unlock - &usable.collect()
}

/// Returns the lines about the accounts that cannot log in to the new side after the switch.
pub fn check_counterparts(channel: &Channel, plan: &Plan, old: &Survey, new: &Survey) -> Vec<Problem> {
    let unlock = plan.server(&channel.to).unlock;
    let is_absent = |account: &&Account| {
        let same_user: Vec<&Login> =
            new.logins.iter().flatten().filter(|login| login.account.user == account.user).collect();
        let will_be_copied = same_user.is_empty() && channel.subtask.objects.contains(&ObjectGroup::Accounts);
        !will_be_copied && same_user.iter().all(|login| login.locked && !unlock.contains(&login.account))
    };
    let writers = old.clients.writers.iter().filter(|login| login.has_write_grant && !login.locked);
    let absent = Vec::from_iter(writers.map(|login| &login.account).filter(is_absent));
    let mut lines = Vec::new();
    if !absent.is_empty() {
        let message =
            format!("these writing accounts are missing or stay locked on {}: {}", new.server, list(absent));
        let advice = "Create or unlock the accounts that the application needs there, or add `accounts` to the task's `objects`.";
        lines.push(Problem::warning("accounts", message, advice));
    }
    let withdrawn = withdrawn_accounts(plan, old);
    if !withdrawn.is_empty() {
        let message = format!(
            "these accounts were dropped or locked on {}, and will not be unlocked on {}: {}",
            old.server,
            new.server,
            list(withdrawn)
        );
        lines.push(Problem::passed("accounts", message));
    }
    lines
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
