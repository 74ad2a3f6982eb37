//! The part of the ledger that ties results to the conditions under which they were found: the servers, their current
//! runs, and the task's rules. A record without conditions comes from an earlier release, and adopts the present ones.
use std::collections::BTreeMap;

use dm_schema::TableName;
use serde::{Deserialize, Serialize};

use super::{ALL_TABLES, Ledger, Risk, TableRecord};

pub(super) const FAILOVER_REASON: &str = "a server has failed over since the last diff";
pub(super) const RULES_REASON: &str = "the rules for it have changed since it was compared";
const CRASH_REASON: &str = "the source has crashed, so its binlog may not match its tables";
const SOURCE_RESTART_REASON: &str = "the source has restarted, and its binlog shows no clean shutdown";
const TARGET_RESTART_REASON: &str = "the target has restarted, and may have crashed";
const TARGET_REWIND_REASON: &str = "the target has gone back in time, as it does when a backup is restored";
/// Two readings of one start time can differ by this many seconds.
const START_TIME_TOLERANCE: u32 = 1;

/// The conditions of this attempt, as far as they are known.
#[derive(Debug, Default)]
pub(super) struct Conditions {
    /// Identifies the source and the target.
    servers: String,
    source_started_at: Option<u32>,
    target_started_at: Option<u32>,
    /// The hash of all rules of the subtask.
    task_rules: Option<u64>,
    /// The hash of the source tables of each target table and of the rules that affect them.
    table_rules: BTreeMap<TableName, u64>,
}

/// The rules under which a record holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RulesStamp {
    task: u64,
    /// `None` for a table that was not listed yet, and for [`ALL_TABLES`].
    table: Option<u64>,
}

/// The end of the source's previous run, as its binlog shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shutdown {
    Clean,
    /// A crash has ended the binlog file with this name.
    Crash(String),
    /// The stream has not read the end of the previous run.
    Unknown,
}

impl Conditions {
    /// Stores the conditions in a record that lacks them.
    pub(super) fn stamp(&self, table: &TableName, record: &mut TableRecord) {
        if record.rules.is_none() {
            record.rules = self.rules_of(table);
        }
        if *table != ALL_TABLES {
            return;
        }

        if !self.servers.is_empty() {
            record.servers.clone_from(&self.servers);
        }
        record.source_started_at = record.source_started_at.or(self.source_started_at);
        record.target_started_at = record.target_started_at.or(self.target_started_at);
    }

    fn rules_of(&self, table: &TableName) -> Option<RulesStamp> {
        Some(RulesStamp { task: self.task_rules?, table: self.table_rules.get(table).copied() })
    }
}

impl Ledger {
    /// Sets the identity of the source and the target. After a failover, the new server may lack a repair or may have
    /// drifted, so the records are read again and every table needs another diff.
    pub fn set_servers(&mut self, servers: String) {
        let previous = std::mem::replace(&mut self.conditions.servers, servers);
        if !previous.is_empty() && previous != self.conditions.servers {
            self.conditions.source_started_at = None;
            self.conditions.target_started_at = None;
            if self.is_in_use() {
                self.add_failover_risk();
                self.loaded_epoch = None;
            }
        }
    }

    /// Sets the hash of the subtask's rules. If they have changed, the states are unknown until [`Self::set_tables`].
    pub fn set_task_rules(&mut self, hash: u64) {
        if self.conditions.task_rules.replace(hash).is_some_and(|previous| previous != hash) {
            self.tables = None;
            self.conditions.table_rules.clear();
        }
        self.compare_rules();
    }

    /// Sets the target tables, each with the hash of its source tables and of the rules that affect them.
    pub fn set_tables(&mut self, tables: BTreeMap<TableName, u64>) {
        self.tables = Some(tables.keys().cloned().collect());
        self.conditions.table_rules = tables;
        self.compare_rules();
    }

    /// Compares the records that were just read from the target with the conditions of this attempt.
    pub(super) fn compare_conditions(&mut self, stored_servers: &str) {
        let servers = &self.conditions.servers;
        if !stored_servers.is_empty() && !servers.is_empty() && stored_servers != servers {
            self.add_failover_risk();
        }
        self.compare_rules();
    }

    fn compare_rules(&mut self) {
        let mut changed = Vec::new();
        for (table, record) in &self.records {
            let Some(current) = self.conditions.rules_of(table) else { return };
            let is_comparable = current.table.is_some() || *table == ALL_TABLES;
            if is_comparable && record.rules != Some(current) {
                changed.push((table.clone(), record.rules, current));
            }
        }

        for (table, stored, current) in changed {
            self.edit(&table).rules = Some(current);

            // A record without stored rules only adopts the present ones. Under the same task rules, a table's hash
            // changes only if the source creates, drops or renames a shard. Neither case outdates the table.
            let Some(stored) = stored else { continue };
            if stored.task == current.task {
                continue;
            }

            if table == ALL_TABLES {
                // An unfinished comparison has read some of its rows under the previous rules, so it becomes obsolete.
                self.edit(&table).replaced_serial = self.next_serial();
            } else if stored.table != current.table {
                self.edit(&table).rules_changed_serial = self.next_serial();
            }
        }
    }

    /// Returns whether the rules for a table have changed, and no diff has compared the table since.
    pub fn has_changed_rules(&self, table: &TableName) -> bool {
        self.records.get(table).is_some_and(|record| {
            record.rules_changed_serial > record.cleared_serial.max(record.attempted_serial)
        })
    }

    /// Records the Unix time at which the target started. The task does not read the target's binlog, so no restart is
    /// known to have been clean.
    pub fn record_target_start(&mut self, started_at: u32) {
        self.conditions.target_started_at = Some(started_at);
        let stored = self.records.get(&ALL_TABLES).and_then(|all| all.target_started_at);
        if !self.is_in_use() || stored.is_some_and(|stored| is_same_start(stored, started_at)) {
            return;
        }

        if stored.is_some() {
            self.add_server_risk(TARGET_RESTART_REASON);
        }
        self.edit(&ALL_TABLES).target_started_at = Some(started_at);
    }

    /// Records that the stream has reached a run of the source that began at this Unix time. `is_current_run` is false
    /// if the source has restarted again since.
    pub fn record_source_start(&mut self, started_at: u32, is_current_run: bool, previous_end: Shutdown) {
        let stored = self.records.get(&ALL_TABLES).and_then(|all| all.source_started_at);
        let is_earlier_run = !is_current_run && stored.is_some_and(|stored| started_at < stored);
        // A resumed stream can pass the same start again, which must not add a second risk. A crash can follow a start
        // within the tolerance, so a crash is recognised by its binlog file instead of by the time.
        let is_recorded = match &previous_end {
            Shutdown::Crash(file) => {
                self.records.get(&ALL_TABLES).is_some_and(|all| all.crashed_file.as_ref() == Some(file))
            }
            _ => stored.is_some_and(|stored| is_same_start(stored, started_at)),
        };
        if is_earlier_run || is_recorded {
            return;
        }

        self.conditions.source_started_at = Some(started_at);
        match previous_end {
            Shutdown::Crash(file) => {
                self.add_server_risk(CRASH_REASON);
                self.edit(&ALL_TABLES).crashed_file = Some(file);
            }
            Shutdown::Unknown if stored.is_some() => self.add_server_risk(SOURCE_RESTART_REASON),
            Shutdown::Unknown | Shutdown::Clean => {}
        }

        if self.is_in_use() {
            self.edit(&ALL_TABLES).source_started_at = Some(started_at);
        }
    }

    /// Outdates all tables, and has the records read again, because the target has lost commits.
    pub fn record_target_rewind(&mut self) {
        self.add_server_risk(TARGET_REWIND_REASON);
        self.loaded_epoch = None;
    }

    fn add_failover_risk(&mut self) {
        self.add_server_risk(FAILOVER_REASON);
        // The stored start times are those of the previous servers, so they are replaced.
        let Conditions { source_started_at, target_started_at, .. } = self.conditions;
        let all = self.edit(&ALL_TABLES);
        all.source_started_at = source_started_at;
        all.target_started_at = target_started_at;
        all.crashed_file = None;
    }

    fn add_server_risk(&mut self, reason: &str) {
        // This risk replaces the previous general risk. If that was not a failover, it keeps the task from healing, so
        // the new risk must not count as a failover either.
        let is_failover = self.general_risk().is_none_or(|risk| risk.is_failover);
        let serial = self.next_serial();
        self.edit(&ALL_TABLES).risk =
            Some(Risk { serial, reason: reason.to_owned(), is_failover, ..Risk::default() });
    }
}

fn is_same_start(a: u32, b: u32) -> bool {
    a.abs_diff(b) <= START_TIME_TOLERANCE
}
