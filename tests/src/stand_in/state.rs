//! What all connections of a stand-in share.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::switch::Switch;

/// One DDL statement.
#[derive(Debug, Clone)]
pub struct Job {
    /// As it was sent, with its comments.
    pub text: String,
    /// In TiDB's words: `running`, `synced`, `cancelled`, `rollback done`.
    pub state: &'static str,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub switches: BTreeSet<Switch>,
    pub hits: BTreeMap<Switch, u64>,
    pub delay: Duration,
    pub jobs: Vec<Job>,
    /// By MySQL's id, with what kills each.
    pub sessions: BTreeMap<u64, watch::Sender<bool>>,
    pub hold_job: Option<String>,
    pub hold_statement: Option<String>,
    pub commits: u64,
    pub refuses_logins: bool,
    pub refused_logins: u64,
    /// Some DDL has created a foreign key. Until then no statement needs a catalog query for its cascades.
    pub has_foreign_keys: bool,
    /// By database and name in lower case.
    pub tables: BTreeMap<(String, String), Table>,
}

#[derive(Debug)]
pub(super) struct Table {
    /// As it was spelled when it was made.
    pub name: String,
    pub auto_random: bool,
    /// The names of its ENUM and SET columns, in lower case.
    pub member_columns: BTreeSet<String>,
}

impl State {
    pub fn has(&self, switch: Switch) -> bool {
        self.switches.contains(&switch)
    }

    /// Whether the switch is on; counts that it has had its effect.
    pub fn applies(&mut self, switch: Switch) -> bool {
        let on = self.has(switch);
        *self.hits.entry(switch).or_default() += u64::from(on);
        on
    }

    /// What is added to MySQL's connection ids.
    pub fn id_base(&self) -> u64 {
        if self.has(Switch::WideIds) { 1 << 62 } else { 0 }
    }
}

#[derive(Debug, Default)]
pub(super) struct Shared {
    state: Mutex<State>,
    pub released: watch::Sender<()>,
}

impl Shared {
    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn applies(&self, switch: Switch) -> bool {
        self.lock().applies(switch)
    }
}

/// An error that the stand-in answers by itself: number and text.
pub(super) type Refusal = (u16, String);
