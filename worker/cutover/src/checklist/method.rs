//! Chooses how a server is closed: which accounts are locked, and whether a write barrier and `read_only` are added.
//!
//! An account is locked only if it serves nothing but the migrated tables. The barrier stops everybody else.
use std::collections::BTreeSet;

use dm_proto::{
    cutover::Risk,
    pb::{CutoverOptions, StopWrites},
};
use dm_schema::TableName;
use dm_worker_db::server::{Capability, ServerInfo};
use dm_worker_objects::accounts::Login;

use crate::{names::format_list, plan::ReadOnly};

/// Who uses a server, apart from the task.
#[derive(Default)]
pub(crate) struct Clients {
    /// The accounts that can write to migrated tables, without the task's, the server's and those in `--admin`.
    pub writers: Vec<Login>,
    /// The users whose accounts have privileges on data that is not migrated. The process list shows only user names,
    /// so all accounts of a user are treated alike.
    pub users_of_other_data: BTreeSet<String>,
    /// The users whose sessions must not or cannot be closed, such as those of replicas.
    pub spared_users: BTreeSet<String>,
    /// The users that have sessions, but no account any more.
    pub dropped_users: BTreeSet<String>,
    /// The enabled events of other databases whose definers can write, and which the switch does not disable.
    pub outside_events: Vec<TableName>,
    /// The databases that stay on the server.
    pub other_databases: Vec<String>,
    /// The server is known to have nothing but the migrated tables.
    pub is_dedicated: bool,
    /// The task's account, if it can write to the migrated tables.
    pub own_writer: Option<String>,
    /// The task's account has a session in a migrated database.
    pub own_account_is_active: bool,
}

/// How one server is closed.
#[derive(Debug, Default)]
pub(crate) struct Method {
    /// The accounts that are locked and disconnected, including those that are locked already.
    pub locked: Vec<Login>,
    /// The unlocked writers that something else depends on.
    pub shared: Vec<Login>,
    /// Describes the writers that no account lock stops.
    pub gaps: Vec<String>,
    pub read_only: Option<ReadOnly>,
    /// A barrier would stop writers that the account locks and `read_only` miss, or may miss.
    pub wants_barrier: bool,
}

impl Method {
    /// Divides the writers into those to lock and those to spare. This is the part that both sides have in common.
    pub(crate) fn for_accounts(options: &CutoverOptions, clients: &Clients) -> Self {
        let is_shared = |Login { account, .. }: &Login| {
            clients.users_of_other_data.contains(&account.user)
                || clients.spared_users.contains(&account.user)
        };
        let is_locked = |login: &Login| {
            options.stop_writes() == StopWrites::Accounts
                && (options.allows(Risk::SharedAccounts) || !is_shared(login))
        };

        // An account that can write only through SUPER is probably a replica's or a monitor's, so it is not locked.
        let writers = clients.writers.iter().filter(|login| login.has_write_grant).cloned();
        let (locked, mut shared): (Vec<_>, Vec<_>) = writers.partition(is_locked);
        shared.retain(|login| !login.locked);
        Self { locked, shared, ..Self::default() }
    }

    pub(crate) fn for_old_side(options: &CutoverOptions, info: &ServerInfo, clients: &Clients) -> Self {
        let mut method = Self::for_accounts(options, clients);
        if options.stop_writes() != StopWrites::Accounts {
            return Self { wants_barrier: options.stop_writes() == StopWrites::Databases, ..method };
        }

        // In a cluster, the cluster's own failover and its proxies depend on `read_only`, so the switch never sets it.
        if clients.is_dedicated
            && info.can(Capability::SetReadOnly)
            && !info.is_read_only()
            && info.cluster().is_none()
        {
            method.read_only = Some(if info.variable("super_read_only").is_empty() {
                ReadOnly::Plain
            } else {
                ReadOnly::Super
            });
        }

        // `super_read_only` stops every writer, so no barrier is needed. That does not hold with a reverse task, which
        // needs the variable to be off.
        if method.read_only == Some(ReadOnly::Super) && !options.reverse {
            return method;
        }

        method.gaps = find_gaps(info, clients);
        let may_use_own_account = clients.own_writer.is_some()
            && method.locked.iter().all(|login| login.locked || login.account.is_default_administrator());
        let is_in_doubt = !clients.is_dedicated || may_use_own_account;
        method.wants_barrier = !options.allows(Risk::OpenWriters) && (is_in_doubt || method.leaves_writers());
        method
    }

    /// Returns whether there are known writers that the account locks do not stop.
    pub(crate) fn leaves_writers(&self) -> bool {
        !self.shared.is_empty() || !self.gaps.is_empty()
    }
}

fn find_gaps(info: &ServerInfo, clients: &Clients) -> Vec<String> {
    let mut gaps = Vec::new();
    if info.has_writable_peers() {
        gaps.push("the sessions on the cluster's other nodes".to_owned());
    }
    // An application that connects for each request is rarely in the process list. On a server with other databases,
    // the task's account therefore counts as a gap even if it has no session.
    if let Some(account) = &clients.own_writer
        && (clients.own_account_is_active || !clients.other_databases.is_empty())
    {
        gaps.push(format!("any application that uses the task's account {account}"));
    }
    if !clients.dropped_users.is_empty() {
        gaps.push(format!("the sessions of dropped users ({})", format_list(&clients.dropped_users)));
    }
    if !clients.outside_events.is_empty() {
        gaps.push(format!("events of other databases ({})", format_list(&clients.outside_events)));
    }
    gaps
}

#[cfg(test)]
mod tests {
    use dm_worker_objects::accounts::Account;

    use super::*;

    fn dedicated() -> Clients {
        let login = |(user, has_write_grant)| Login {
            account: Account::new(user, "%"),
            can_write: true,
            has_write_grant,
            ..Login::default()
        };
        let writers = [("app", true), ("both", true), ("monitor", false)].map(login).to_vec();
        Clients { writers, is_dedicated: true, own_writer: Some("dm".to_owned()), ..Clients::default() }
    }

    fn shared() -> Clients {
        Clients {
            users_of_other_data: ["both".to_owned()].into(),
            other_databases: vec!["crm".to_owned()],
            is_dedicated: false,
            ..dedicated()
        }
    }

    fn choose(settings: &str, allow: &[Risk], clients: &Clients) -> String {
        let info =
            ServerInfo::example(&format!("version=8.0.40 super_read_only=OFF {settings}"), &["SUPER ON *.*"]);
        let allow = allow.iter().map(|risk| risk.name().to_owned()).collect();
        let method = Method::for_old_side(
            &CutoverOptions { reverse: true, allow, ..CutoverOptions::default() },
            &info,
            clients,
        );
        let users = method.locked.iter().map(|login| login.account.user.as_str());
        let extras = [method.read_only.map(|_| "+read_only"), method.wants_barrier.then_some("+barrier")];
        Vec::from_iter(users.chain(extras.into_iter().flatten())).join(" ")
    }

    #[test]
    fn dedicated_server_needs_no_barrier() {
        assert_eq!(choose("", &[], &dedicated()), "app both +read_only");
    }

    #[test]
    fn bystanders_are_locked_only_on_request() {
        assert_eq!(choose("", &[], &shared()), "app +barrier");
        assert_eq!(choose("", &[Risk::OpenWriters], &shared()), "app");
        assert_eq!(choose("", &[Risk::SharedAccounts], &shared()), "app both +barrier");
        let with_replica = Clients { spared_users: ["both".to_owned()].into(), ..dedicated() };
        assert_eq!(choose("", &[], &with_replica), "app +read_only +barrier");
    }

    #[test]
    fn writers_that_no_lock_stops_get_a_barrier() {
        assert_eq!(choose("wsrep_cluster_size=3", &[], &dedicated()), "app both +barrier");
        for clients in [
            Clients { own_account_is_active: true, ..dedicated() },
            Clients { dropped_users: ["gone".to_owned()].into(), ..dedicated() },
            Clients { outside_events: vec![TableName::new("jobs", "nightly")], ..dedicated() },
            Clients { writers: Vec::new(), ..dedicated() },
        ] {
            assert!(choose("", &[], &clients).ends_with("+barrier"));
        }
    }
}
