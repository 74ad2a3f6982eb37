//! The state that all connections of a stand-in share.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::switch::Switch;

/// An entry in the list of DDL jobs.
#[derive(Debug, Clone)]
pub struct Job {
    /// The statement as the client sent it, including comments.
    pub text: String,
    /// TiDB's name for the job's state: `running`, `synced`, `cancelled` or `rollback done`.
    pub state: &'static str,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub switches: BTreeSet<Switch>,
    pub hits: BTreeMap<Switch, u64>,
    pub delay: Duration,
    pub jobs: Vec<Job>,
    /// The kill signal of each session, by MySQL connection id.
    pub sessions: BTreeMap<u64, watch::Sender<bool>>,
    pub hold_job: Option<String>,
    pub hold_statement: Option<String>,
    /// The tokens of the next statement to fail, and whether it is executed first.
    pub failing_statement: Option<(String, bool)>,
    /// The tokens of the statements that always fail.
    pub lasting_failure: Option<String>,
    /// The names of the DOUBLE(M,D) columns that are kept as DECIMAL, in lower case.
    pub rounded_columns: BTreeSet<String>,
    pub commits: u64,
    pub refuses_logins: bool,
    pub refused_logins: u64,
    /// Some DDL has created a foreign key. Until then no statement needs a catalog query for its cascades.
    pub has_foreign_keys: bool,
    /// The tables created through the stand-in, by lower-case database and table name.
    pub tables: BTreeMap<(String, String), Table>,
}

#[derive(Debug)]
pub(super) struct Table {
    /// The name as spelled in CREATE TABLE.
    pub name: String,
    pub auto_random: bool,
    /// The names of its ENUM and SET columns, in lower case.
    pub member_columns: BTreeSet<String>,
    /// The names of its stored generated columns that are NOT NULL, in lower case.
    pub required_columns: BTreeSet<String>,
}

impl State {
    /// Returns whether the switch is on, without counting a hit.
    pub(super) fn has(&self, switch: Switch) -> bool {
        self.switches.contains(&switch)
    }

    /// Returns whether the switch is on, and counts a hit if it is.
    pub(super) fn applies(&mut self, switch: Switch) -> bool {
        let on = self.has(switch);
        *self.hits.entry(switch).or_default() += u64::from(on);
        on
    }

    /// Returns the offset that the stand-in adds to MySQL's connection ids.
    pub(super) fn id_base(&self) -> u64 {
        if self.has(Switch::WideIds) { 1 << 62 } else { 0 }
    }
}

#[derive(Debug, Default)]
pub(super) struct Shared {
    state: Mutex<State>,
    pub released: watch::Sender<()>,
}

impl Shared {
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns whether the switch is on, and counts a hit if it is.
    pub(super) fn applies(&self, switch: Switch) -> bool {
        self.lock().applies(switch)
    }
}

/// The code and message of an error that the stand-in itself returns.
pub(super) type SqlError = (u16, String);
