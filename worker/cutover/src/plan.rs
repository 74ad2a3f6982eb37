//! What a switch changes on each server, and the statements that make and undo those changes.
//!
//! The masters store the plan as JSON before anything is changed, so that any worker can complete or undo the switch.
//! It is a stored format: new fields need defaults, and existing fields keep their names.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{error::Code, pb};
use dm_worker_db::{
    failure::Failure,
    server::{Role, ServerInfo},
};
use dm_worker_objects::{EventState, accounts::Account};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    barrier::Barrier,
    position::Position,
    reverse_task::ReverseRules,
    topology::{Server, Side, Topology},
};

/// The plan of the latest switch, and what remains of the last one that passed the point of no return.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Plan {
    /// The switch that the following fields describe, up to `reverse`.
    pub switch_id: u64,
    /// By server key.
    pub servers: BTreeMap<String, ServerPlan>,
    /// Every coordinator of the switch must run the hook.
    pub uses_hook: bool,
    /// The Unix time in milliseconds just before the old side was closed. It is cleared when that side is reopened.
    pub closed_at_ms: Option<u64>,
    pub new_side_is_open: bool,
    /// The tables of each source's reverse task.
    pub reverse: BTreeMap<String, ReverseRules>,
    /// The switch that closed the idle side.
    pub idle_switch_id: u64,
    /// The plans of switch `idle_switch_id` for the idle servers. Their positions advance as their binlogs are checked.
    pub idle: BTreeMap<String, ServerPlan>,
    /// The plans of switch `idle_switch_id` for the servers that it opened, once another switch has replaced `servers`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub opened: BTreeMap<String, ServerPlan>,
    /// The Unix time in milliseconds of each recurring event's next execution, as of when the latest switch disabled it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub events_due_at_ms: BTreeMap<String, u64>,
}

/// The changes on one server.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ServerPlan {
    /// The unlocked accounts that closing locks.
    pub lock: BTreeSet<Account>,
    /// The accounts that opening unlocks. On the new side these include accounts that were locked before the switch.
    pub unlock: BTreeSet<Account>,
    /// The events that closing disables on the old side, or that opening enables on the new side.
    pub events: Vec<EventState>,
    /// The variable that closing sets on the old side. Opening clears `read_only` on either side if this is set.
    pub read_only: Option<ReadOnly>,
    /// The durability settings that are not 1, with their values.
    pub lax_settings: BTreeMap<String, u64>,
    /// The database and name of each trigger that sealing creates.
    pub triggers: Vec<(String, String)>,
    pub position: Option<Position>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub barrier: Option<Barrier>,
    /// The REQUIRE clauses that ALTER USER must repeat, because TiDB would erase them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tls: Vec<(Account, String)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked: Option<CheckedServer>,
    /// A forced switch has left the server open.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_abandoned: bool,
}

/// The server that the checklist has seen at an address, and the role that it has accepted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CheckedServer {
    identity: String,
    /// The part of the identity that survives a restart on another host.
    instance: String,
    was_follower: bool,
    was_read_only: bool,
}

/// A plan that a worker must not carry out if it knows only format 1. Such a worker expects a number in `switch_id`.
#[derive(Serialize, Deserialize)]
#[serde(tag = "switch_id", content = "plan")]
enum LaterFormat {
    #[serde(rename = "format 2")]
    Second(Plan),
}

/// The strictest of the read-only variables that a server has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReadOnly {
    #[serde(rename = "read_only")]
    Plain,
    #[serde(rename = "super_read_only")]
    Super,
}

impl Plan {
    /// Parses a record's plan, which is empty before the task's first switch is prepared.
    pub(crate) fn parse(json: &str) -> Result<Self, Failure> {
        if let Ok(LaterFormat::Second(plan)) = serde_json::from_str(json) {
            return Ok(plan);
        }
        serde_json::from_str(if json.is_empty() { "{}" } else { json }).map_err(|error| {
            Failure::new(Code::LaterFormat, "cannot read the stored plan of the cutover").cause(error)
        })
    }

    pub(crate) fn to_json(&self) -> String {
        let mut servers = self.servers.values().chain(self.idle.values());
        let needs_second_format = servers.any(|server| server.barrier.is_some() || server.is_abandoned);
        if needs_second_format {
            return serde_json::json!(LaterFormat::Second(self.clone())).to_string();
        }
        serde_json::json!(self).to_string()
    }

    /// Returns the start of the next switch's plan, with what remains of the earlier switches.
    pub(crate) fn successor(&self, switch_id: u64) -> Self {
        // A switch that was undone has opened nothing, so the plans of the switch before it still apply.
        let has_switched = self.switch_id == self.idle_switch_id;
        let mut opened = if has_switched { self.servers.clone() } else { self.opened.clone() };
        opened.retain(|key, _| !self.idle.contains_key(key));

        Self {
            switch_id,
            idle_switch_id: self.idle_switch_id,
            idle: self.idle.clone(),
            opened,
            ..Self::default()
        }
    }

    /// Returns whether the address of `server` has been pointed to the other side, as a hook does with the application's name.
    pub(crate) fn leads_to_other_side(
        &self,
        topology: &Topology,
        server: &Server,
        info: &ServerInfo,
    ) -> bool {
        let identity = info.server().text;
        let was_there = |server: &Server| {
            self.server(&server.key).checked.is_some_and(|checked| checked.identity == identity)
        };
        !was_there(server)
            && topology.servers.iter().any(|other| other.side != server.side && was_there(other))
    }

    /// Returns the changes on the server `key`.
    pub(crate) fn server(&self, key: &str) -> ServerPlan {
        self.servers.get(key).cloned().unwrap_or_default()
    }

    /// Describes each server's changes for clients.
    pub(crate) fn to_wire(&self, topology: &Topology) -> Vec<pb::CutoverServer> {
        let describe = |server: &Server| {
            let plan = self.server(&server.key);
            pb::CutoverServer {
                source: server.key.clone(),
                address: server.address(),
                old_side: server.side == Side::Old,
                accounts: plan.unlock.iter().map(Account::to_string).collect(),
                open_sql: plan.manual_open_sql(),
                position: plan.position.as_ref().map(Position::to_wire),
            }
        };
        topology.servers.iter().map(describe).collect()
    }

    /// Hashes the statements that reopen the old side, which the operator sees before the switch.
    pub(crate) fn digest(&self, topology: &Topology) -> String {
        let old_side = self.to_wire(topology).into_iter().filter(|server| server.old_side);
        let statements: Vec<String> = old_side.map(|server| server.open_sql.join(";")).collect();
        format!("{:016x}", xxh3_64(statements.join("\n").as_bytes()))
    }
}

impl ServerPlan {
    /// Returns a plan without changes.
    pub(crate) fn for_server(info: &ServerInfo) -> Self {
        let checked = CheckedServer {
            identity: info.server().text,
            instance: info.server().instance(),
            was_follower: info.role().is_follower(),
            was_read_only: info.is_read_only(),
        };
        Self { checked: Some(checked), ..Self::default() }
    }

    /// Returns whether the address has moved to this server since the checklist.
    pub(crate) fn is_for_other_than(&self, info: &ServerInfo) -> bool {
        !info.is_tidb()
            && self.checked.as_ref().is_some_and(|checked| checked.instance != info.server().instance())
    }

    /// Adapts the plan to the server to which its address currently leads. Unlike the other changes, global variables
    /// are not replicated, so the plan's variables are omitted if that is another server than the checked one.
    pub(crate) fn on(self, info: &ServerInfo) -> Self {
        if self.is_for_other_than(info) {
            Self { read_only: None, lax_settings: BTreeMap::new(), ..self }
        } else {
            self
        }
    }

    /// Returns whether somebody else has made the server a replica or read-only since the checklist.
    pub(crate) fn is_demoted(&self, info: &ServerInfo) -> bool {
        let Some(checked) = &self.checked else { return false };
        let has_moved = self.is_for_other_than(info);

        // A promoted replica may keep its replication settings, so after a failover, stopped replication is no
        // demotion.
        let follows = info.role().is_follower() && !(has_moved && info.role() == Role::StoppedReplica);
        let may_be_read_only = !has_moved && (checked.was_read_only || self.read_only.is_some());
        (follows && !checked.was_follower) || (info.is_read_only() && !may_be_read_only)
    }

    pub(crate) fn lock_sql(&self) -> Vec<String> {
        self.alter_accounts_sql(&self.lock, "LOCK")
    }

    /// Returns the statements that undo [`Self::lock_sql`].
    pub(crate) fn unlock_sql(&self) -> Vec<String> {
        self.alter_accounts_sql(&self.lock, "UNLOCK")
    }

    pub(crate) fn read_only_sql(&self) -> Vec<String> {
        match self.read_only {
            Some(ReadOnly::Super) => vec!["SET GLOBAL super_read_only = ON".to_owned()],
            Some(ReadOnly::Plain) => vec!["SET GLOBAL read_only = ON".to_owned()],
            None => Vec::new(),
        }
    }

    /// Returns the statements after which the task's account can write to the closed server.
    pub(crate) fn admit_replication_sql(&self) -> Vec<String> {
        if self.read_only == Some(ReadOnly::Super) {
            vec!["SET GLOBAL super_read_only = OFF".to_owned()]
        } else {
            Vec::new()
        }
    }

    /// Returns the statements that admit the application. `read_only` is cleared first, because that also clears
    /// `super_read_only`, which would reject ALTER USER.
    pub(crate) fn open_sql(&self) -> Vec<String> {
        let mut statements = Vec::new();
        if self.read_only.is_some() {
            statements.push("SET GLOBAL read_only = OFF".to_owned());
        }
        if let Some(barrier) = &self.barrier {
            statements.extend(barrier.open_sql());
        }
        statements.extend(self.alter_accounts_sql(&self.unlock, "UNLOCK"));
        statements
    }

    /// Surrounds `statements` with the settings under which they, and all earlier commits, survive a crash.
    pub(crate) fn durably(&self, statements: Vec<String>) -> Vec<String> {
        let strict = self.lax_settings.keys().map(|name| format!("SET GLOBAL {name} = 1"));
        let lax = self.lax_settings.iter().map(|(name, value)| format!("SET GLOBAL {name} = {value}"));
        strict.chain(statements).chain(lax).collect()
    }

    /// Returns the statements with which an operator opens the server.
    pub(crate) fn manual_open_sql(&self) -> Vec<String> {
        let mut statements = self.open_sql();
        let mut previous_settings = None;
        for event in &self.events {
            // The first statement applies the event's session settings, and the last one restores them. Consecutive
            // events with the same settings share those two statements.
            let mut alter = event.alter_sql(true);
            let settings = Some(alter[0].clone());
            if settings == previous_settings {
                statements.pop();
                alter.remove(0);
            }
            previous_settings = settings;
            statements.extend(alter);
        }
        statements
    }

    /// Describes the closing for the audit log.
    pub(crate) fn closing_changes(&self) -> Vec<String> {
        let barrier = self.barrier.iter().map(Barrier::close_sql).collect();
        [self.event_changes("DISABLE"), self.durably(self.lock_sql()), barrier, self.read_only_sql()].concat()
    }

    /// Describes the opening for the audit log.
    pub(crate) fn opening_changes(&self) -> Vec<String> {
        [self.durably(self.open_sql()), self.event_changes("ENABLE")].concat()
    }

    /// Returns the statements that LOCK or UNLOCK `accounts`.
    pub(crate) fn alter_accounts_sql(&self, accounts: &BTreeSet<Account>, verb: &str) -> Vec<String> {
        let mut by_clause: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for account in accounts {
            let clause =
                self.tls.iter().find(|(other, _)| other == account).map(|(_, tls)| format!(" REQUIRE {tls}"));
            by_clause.entry(clause.unwrap_or_default()).or_default().push(account.quoted());
        }

        by_clause
            .iter()
            .map(|(clause, names)| {
                format!("ALTER USER IF EXISTS {}{clause} ACCOUNT {verb}", names.join(", "))
            })
            .collect()
    }

    fn event_changes(&self, verb: &str) -> Vec<String> {
        self.events.iter().map(|event| format!("ALTER EVENT {} {verb}", event.name.quoted())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_with_a_barrier_is_unreadable_for_format_1() {
        let json = r#"{"switch_id":"format 2","plan":{"switch_id":7,"idle":{"s":{"barrier":{"table":["m","t_barrier"],"id":9,"schemas":["a"]}}}}}"#;
        let plan = Plan::parse(json).unwrap();
        assert!(plan.idle["s"].open_sql()[1].starts_with("UPDATE `m`.`t_barrier` SET"));
        assert_eq!(Plan::parse(&plan.to_json()).unwrap(), plan);
        assert!(serde_json::from_str::<Plan>(&plan.to_json()).is_err());
    }

    #[test]
    fn read_only_is_cleared_only_where_the_switch_has_set_it() {
        let server = |settings| ServerInfo::example(settings, &[]);
        let plan = ServerPlan::for_server(&server("server_id=1"));
        assert!(plan.is_demoted(&server("server_id=1 read_only=ON")));
        let plan = ServerPlan { read_only: Some(ReadOnly::Plain), ..plan };
        assert!(!plan.is_demoted(&server("server_id=1 read_only=ON")));
        assert!(plan.is_demoted(&server("server_id=1 read_only=ON slaves_running=1")));
        assert!(plan.is_demoted(&server("server_id=2 read_only=ON")));
        assert!(plan.on(&server("server_id=2")).open_sql().is_empty());
    }

    #[test]
    fn stored_plan_keeps_its_meaning() {
        let server = r#"{"lock":[{"user":"app","host":"%"}],"unlock":[{"user":"app","host":"%"}],"events":[],
            "read_only":"super_read_only","lax_settings":{"sync_binlog":0},"triggers":[["shop","record"]],
            "position":{"server":"mysql:a","file":"binlog.000001","pos":4,"gtid":""}}"#;
        let json = format!(
            r#"{{"switch_id":7,"servers":{{"s":{server}}},"uses_hook":true,"closed_at_ms":5,"new_side_is_open":true,
            "reverse":{{"s":{{"databases":{{"b":"a"}},"ignored":[["b","x"]],"tables":[[["b","u"],["a","t"]]]}}}},
            "idle_switch_id":7,"idle":{{"s":{server}}}}}"#
        );
        let plan = Plan::parse(&json).unwrap();
        assert_eq!(plan.to_json(), json.replace([' ', '\n'], ""));
        assert_eq!(
            plan.server("s").durably(plan.server("s").open_sql()).join("; "),
            "SET GLOBAL sync_binlog = 1; SET GLOBAL read_only = OFF; ALTER USER IF EXISTS `app`@`%` ACCOUNT UNLOCK; \
             SET GLOBAL sync_binlog = 0"
        );
    }
}
