//! Copies users and roles to the target, and finds the accounts that can write.
//!
//! `catalog` reads a server's grant tables. `selection` and `routing` derive what the target should have, and `plan`
//! compares that with what it has. `apply` runs the resulting steps, and `report` describes those that remain.
//! `ledger` records which accounts the task has created. `access` checks the result for a switch.
mod access;
mod apply;
mod catalog;
mod connections;
mod credential;
mod entry_points;
mod grant_row;
mod ledger;
mod plan;
mod report;
mod requirements;
mod right;
mod routing;
mod selection;
mod settings;
mod snapshot;
mod timeouts;
mod writers;

use std::collections::BTreeSet;

use dm_proto::{
    config::{Endpoint, ObjectGroup, SourceConfig, SubtaskConfig},
    pb,
};
use dm_worker_db::{failure::Failure, problem::Problem};
use futures::future::BoxFuture;

pub use self::{
    access::SwitchFacts,
    ledger::held_accounts,
    writers::{Login, read_logins},
};
use self::{
    connections::{Connections, Reading},
    report::Progress,
};
pub use crate::account::Account;

/// Creates the accounts that have rights on the migrated databases or are among `definers`, and updates those that
/// the task has created and that are still locked. Returns the checklist lines for whatever still differs.
///
/// Users are created locked. Concurrent calls for one task wait for each other, also across workers.
pub fn copy_accounts<'a>(
    source: &'a SourceConfig,
    subtask: &'a SubtaskConfig,
    definers: &'a BTreeSet<Account>,
) -> BoxFuture<'a, Result<Vec<Problem>, Failure>> {
    Box::pin(async move {
        let mut servers = Connections::open(source, subtask).await?;
        // Lock before reading the source, so that an older state never overwrites a newer state.
        ledger::lock(&mut servers.target, subtask).await?;
        let mut snapshot = match servers.read(subtask, definers).await? {
            Reading::Complete(snapshot) => *snapshot,
            Reading::Denied(blockers) => return Ok(blockers),
        };

        let refusals = apply::converge(&mut servers.target, &mut snapshot).await?;
        servers.checklist(&snapshot, Progress::Applied(&refusals)).await
    })
}

/// Returns the checklist lines that [`copy_accounts`] is expected to leave, and changes nothing.
pub fn review_accounts<'a>(
    source: &'a SourceConfig,
    subtask: &'a SubtaskConfig,
    definers: &'a BTreeSet<Account>,
) -> BoxFuture<'a, Result<Vec<Problem>, Failure>> {
    Box::pin(async move {
        let mut servers = Connections::open(source, subtask).await?;
        match servers.read(subtask, definers).await? {
            Reading::Complete(snapshot) => servers.checklist(&snapshot, Progress::Planned).await,
            Reading::Denied(blockers) => Ok(blockers),
        }
    })
}

/// Returns the checklist lines about the logins and privileges that the application has after a switch.
pub fn check_access<'a>(
    source: &'a SourceConfig,
    subtask: &'a SubtaskConfig,
    switch: &'a SwitchFacts<'a>,
) -> BoxFuture<'a, Result<Vec<Problem>, Failure>> {
    Box::pin(async move {
        let definers = switch
            .objects
            .iter()
            .map(|object| crate::definers::map_definer(&subtask.definers, &object.original.definer))
            .collect();
        let mut connections = Connections::open(source, subtask).await?;
        let snapshot = match connections.read(subtask, &definers).await? {
            Reading::Complete(snapshot) => snapshot,
            Reading::Denied(mut lines) => {
                for line in &mut lines {
                    line.tolerate();
                    line.message += ", so the application's privileges are not checked";
                }
                return Ok(lines);
            }
        };

        let target_objects = connections.list_target_objects(&snapshot).await?;
        let check = access::AccessCheck {
            target_objects: target_objects.iter().map(access::fold_name).collect(),
            snapshot: &snapshot,
            switch,
            copies_accounts: subtask.objects.contains(&ObjectGroup::Accounts),
            is_same_host: source.from.host == subtask.target.host,
            has_one_password: has_one_password(&source.from, &subtask.target),
        };
        check.run()
    })
}

/// Returns the number of compared accounts, and those that are not known to be equal. Locks are not compared.
pub fn diff_accounts<'a>(
    source: &'a SourceConfig,
    subtask: &'a SubtaskConfig,
    definers: &'a BTreeSet<Account>,
) -> BoxFuture<'a, Result<(u64, Vec<pb::DiffObject>), Failure>> {
    Box::pin(async move {
        let mut servers = Connections::open(source, subtask).await?;
        let snapshot = match servers.read(subtask, definers).await? {
            Reading::Complete(snapshot) => snapshot,
            Reading::Denied(blockers) => return Ok((0, blockers.iter().map(report::not_compared).collect())),
        };

        let plans = plan::plan_accounts(&snapshot);
        let differences = plans.iter().filter_map(|plan| report::difference(plan, &snapshot)).collect();
        Ok((plans.len() as u64, differences))
    })
}

/// Returns whether the task logs in to both servers with the same password. Returns `None` if one of them uses a
/// credential, whose password is in no file.
fn has_one_password(source: &Endpoint, target: &Endpoint) -> Option<bool> {
    if source.credential.is_some() || target.credential.is_some() {
        return None;
    }
    Some(source.password == target.password)
}

#[cfg(test)]
mod tests {
    #[test]
    fn passwords_of_credentials_are_not_known_to_be_equal() {
        let server = |login: &str| {
            let file = format!("source-id: s\nfrom: {{host: h, port: 3306, user: u, {login}}}\n");
            super::SourceConfig::parse(&file).unwrap().from
        };
        for (source, target, expected) in [
            ("password: a", "password: a", Some(true)),
            ("password: a", "password: b", Some(false)),
            ("credential: a", "credential: b", None),
            ("password: ''", "credential: b", None),
        ] {
            let found = super::has_one_password(&server(source), &server(target));
            assert_eq!(found, expected, "{source}, {target}");
        }
    }
}
