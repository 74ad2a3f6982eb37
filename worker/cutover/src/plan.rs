//! What a switch changes on each server, and the statements that make and undo those changes.
//!
//! The masters store the plan as JSON before anything is changed, so that any worker can complete or undo the switch.
//! It is a stored format: new fields need defaults, and existing fields keep their names.
use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::BinlogPosition;
use dm_proto::{error::Code, pb};
use dm_worker_db::{failure::Failure, source::SourceEnd};
use dm_worker_objects::{EventState, accounts::Account};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    reverse_task::ReverseRules,
    topology::{Side, Topology},
};

/// The plan of the latest switch, and what remains of the last one that passed the point of no return.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Plan {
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
    /// That switch's plans for the idle servers. Their positions advance as their binlogs are checked.
    pub idle: BTreeMap<String, ServerPlan>,
}

/// The changes on one server.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerPlan {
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
}

/// The strictest of the read-only variables that a server has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadOnly {
    #[serde(rename = "read_only")]
    Plain,
    #[serde(rename = "super_read_only")]
    Super,
}

/// A position in the binlog of one server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub server: String,
    pub file: String,
    pub pos: u64,
    pub gtid: String,
}

impl Position {
    pub fn in_binlog(&self) -> BinlogPosition {
        BinlogPosition::new(&self.file, self.pos)
    }

    /// Returns another position on the same server, whose GTID set is unknown.
    pub fn moved_to(&self, position: &BinlogPosition) -> Self {
        Self {
            server: self.server.clone(),
            file: position.file.clone(),
            pos: position.pos,
            gtid: String::new(),
        }
    }

    pub fn to_wire(&self) -> pb::CutoverPosition {
        let Self { server, file, pos, gtid } = self.clone();
        pb::CutoverPosition { file, pos, gtid, server }
    }
}

impl From<SourceEnd> for Position {
    fn from(end: SourceEnd) -> Self {
        Self {
            server: end.server,
            file: end.position.file,
            pos: end.position.pos,
            gtid: end.gtids.to_string(),
        }
    }
}

impl Plan {
    /// Parses a record's plan, which is empty before the task's first switch is prepared.
    pub fn parse(json: &str) -> Result<Self, Failure> {
        serde_json::from_str(if json.is_empty() { "{}" } else { json }).map_err(|error| {
            Failure::new(Code::LaterFormat, "cannot read the stored plan of the cutover").cause(error)
        })
    }

    pub fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Returns the changes on the server `key`.
    pub fn server(&self, key: &str) -> ServerPlan {
        self.servers.get(key).cloned().unwrap_or_default()
    }

    /// Describes each server's changes for clients.
    pub fn to_wire(&self, topology: &Topology) -> Vec<pb::CutoverServer> {
        let describe = |server: &super::topology::Server| {
            let plan = self.server(&server.key);
            pb::CutoverServer {
                source: server.key.clone(),
                address: server.address(),
                old_side: server.side == Side::Old,
                accounts: plan.unlock.iter().map(Account::to_string).collect(),
                open_sql: plan
                    .open_sql()
                    .into_iter()
                    .chain(plan.events.iter().flat_map(|e| e.alter_sql(true)))
                    .collect(),
                position: plan.position.as_ref().map(Position::to_wire),
            }
        };
        topology.servers.iter().map(describe).collect()
    }

    /// Hashes the statements that reopen the old side, which the operator sees before the switch.
    pub fn digest(&self, topology: &Topology) -> String {
        let old_side = self.to_wire(topology).into_iter().filter(|server| server.old_side);
        let statements: Vec<String> = old_side.map(|server| server.open_sql.join(";")).collect();
        format!("{:016x}", xxh3_64(statements.join("\n").as_bytes()))
    }
}

impl ServerPlan {
    pub fn lock_sql(&self) -> Vec<String> {
        alter_accounts_sql(&self.lock, "LOCK")
    }

    /// Returns the statements that undo [`Self::lock_sql`].
    pub fn unlock_sql(&self) -> Vec<String> {
        alter_accounts_sql(&self.lock, "UNLOCK")
    }

    pub fn read_only_sql(&self) -> Vec<String> {
        match self.read_only {
            Some(ReadOnly::Super) => vec!["SET GLOBAL super_read_only = ON".to_owned()],
            Some(ReadOnly::Plain) => vec!["SET GLOBAL read_only = ON".to_owned()],
            None => Vec::new(),
        }
    }

    /// Returns the statements after which the task's account can write to the closed server.
    pub fn admit_replication_sql(&self) -> Vec<String> {
        Vec::from_iter(
            (self.read_only == Some(ReadOnly::Super)).then(|| "SET GLOBAL super_read_only = OFF".to_owned()),
        )
    }

    /// Returns the statements that admit the application. Clearing `read_only` also clears `super_read_only`, which
    /// would reject ALTER USER.
    pub fn open_sql(&self) -> Vec<String> {
        let writable = self.read_only.map(|_| "SET GLOBAL read_only = OFF".to_owned());
        writable.into_iter().chain(alter_accounts_sql(&self.unlock, "UNLOCK")).collect()
    }

    /// Surrounds `statements` with the settings under which they, and all earlier commits, survive a crash.
    pub fn durably(&self, statements: Vec<String>) -> Vec<String> {
        let strict = self.lax_settings.keys().map(|name| format!("SET GLOBAL {name} = 1"));
        let lax = self.lax_settings.iter().map(|(name, value)| format!("SET GLOBAL {name} = {value}"));
        strict.chain(statements).chain(lax).collect()
    }

    /// Describes the change of the events for the audit log.
    pub fn event_changes(&self, verb: &str) -> Vec<String> {
        self.events.iter().map(|event| format!("ALTER EVENT {} {verb}", event.name.quoted())).collect()
    }
}

fn alter_accounts_sql(accounts: &BTreeSet<Account>, verb: &str) -> Vec<String> {
    let names: Vec<String> = accounts.iter().map(Account::quoted).collect();
    Vec::from_iter(
        (!names.is_empty()).then(|| format!("ALTER USER IF EXISTS {} ACCOUNT {verb}", names.join(", "))),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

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
