//! The privileges that a switch needs in addition to those of the task, on each kind of server.
use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::Flavor;
use dm_proto::{
    error::shell_word,
    pb::{CutoverCheck, StopWrites},
};
use dm_schema::quote_identifier;
use dm_worker_objects::accounts::Account;

use super::{
    Survey,
    closing::{list, writers},
};
use crate::{
    plan::ServerPlan,
    topology::{Side, Topology},
};

const NAME: &str = "privileges";
const WRITE_PRIVILEGES: [&str; 7] = ["SELECT", "INSERT", "UPDATE", "DELETE", "CREATE", "ALTER", "DROP"];

impl Survey {
    fn is_mariadb(&self) -> bool {
        self.identity.flavor == Flavor::MariaDb
    }

    fn is_mysql_8(&self) -> bool {
        !self.is_mariadb() && self.identity.version_at_least([8, 0])
    }

    /// Returns this server's name for a part of SUPER.
    fn part_of_super(&self, mysql_8: &'static str, mariadb: &'static str) -> &'static str {
        match (self.is_mysql_8(), self.is_mariadb() && self.identity.version_at_least([10, 5])) {
            (true, _) => mysql_8,
            (_, true) => mariadb,
            _ => "SUPER",
        }
    }

    fn has_part_of_super(&self, name: &str) -> bool {
        let split_off_since = if name == "READ_ONLY ADMIN" { [10, 11] } else { [11, 0] };
        let is_split_off = self.is_mariadb() && self.identity.version_at_least(split_off_since);
        self.grants.has_global(&[name]) || (!is_split_off && self.grants.has_global(&["SUPER"]))
    }

    fn kill_privilege(&self) -> &'static str {
        self.part_of_super("CONNECTION_ADMIN", "CONNECTION ADMIN")
    }

    pub fn can_kill(&self) -> bool {
        self.has_part_of_super(self.kill_privilege())
    }

    /// Returns the privileges to set `read_only` and to write in spite of it.
    fn read_only_privileges(&self) -> [&'static str; 2] {
        ["SYSTEM_VARIABLES_ADMIN", "CONNECTION_ADMIN"].map(|name| self.part_of_super(name, "READ_ONLY ADMIN"))
    }

    pub fn can_set_read_only(&self) -> bool {
        self.read_only_privileges().iter().all(|name| self.has_part_of_super(name))
    }

    pub fn can_set_durability(&self) -> bool {
        ["SUPER", "BINLOG ADMIN"]
            .iter()
            .all(|name| self.has_part_of_super(self.part_of_super("SYSTEM_VARIABLES_ADMIN", name)))
    }

    pub fn can_list_xa(&self) -> bool {
        !self.is_mysql_8() || self.grants.has_global(&["XA_RECOVER_ADMIN"])
    }

    fn has_binlog(&self) -> bool {
        self.identity.is_on("log_bin") && !self.is_tidb
    }

    pub fn shows_binlog_position(&self) -> bool {
        self.has_binlog()
            && (self.grants.has_global(&["BINLOG MONITOR"]) || self.has_part_of_super("REPLICATION CLIENT"))
    }
}

/// The privileges that the task's account lacks on one server.
struct Missing<'a> {
    survey: &'a Survey,
    /// By the object of a GRANT statement.
    privileges: BTreeMap<String, BTreeSet<&'static str>>,
    purposes: Vec<&'static str>,
}

impl<'a> Missing<'a> {
    fn new(survey: &'a Survey) -> Self {
        Self { survey, privileges: BTreeMap::new(), purposes: Vec::new() }
    }

    fn add(&mut self, object: &str, privilege: &'static str, purpose: &'static str) {
        self.privileges.entry(object.to_owned()).or_default().insert(privilege);
        if !self.purposes.contains(&purpose) {
            self.purposes.push(purpose);
        }
    }

    fn global(&mut self, privilege: &'static str, purpose: &'static str) {
        if !self.survey.grants.has_global(&[privilege]) {
            self.add("*.*", privilege, purpose);
        }
    }

    fn part_of_super(&mut self, privilege: &'static str, purpose: &'static str) {
        if !self.survey.has_part_of_super(privilege) {
            self.add("*.*", privilege, purpose);
        }
    }

    fn on_schema(&mut self, schema: &str, privileges: &[&'static str], purpose: &'static str) {
        let grants = &self.survey.grants;
        let has = |privilege: &&str| grants.has_on_schema(schema, &[privilege]);
        if privileges.iter().all(has) {
            return;
        }
        // A grant on the database hides the account's grants on matching patterns, so it must repeat them.
        let others = [
            "INDEX",
            "REFERENCES",
            "TRIGGER",
            "EVENT",
            "EXECUTE",
            "LOCK TABLES",
            "SHOW VIEW",
            "CREATE VIEW",
            "CREATE ROUTINE",
            "ALTER ROUTINE",
        ];
        let kept = WRITE_PRIVILEGES.into_iter().chain(others).filter(has);
        for privilege in privileges
            .iter()
            .copied()
            .chain(kept)
            .filter(|privilege| !grants.has_global(&[privilege]) || !has(privilege))
        {
            self.add(&format!("{}.*", quote_identifier(schema)), privilege, purpose);
        }
    }

    fn on_migrated(&mut self, privileges: &[&'static str], purpose: &'static str) {
        for schema in &self.survey.schemas {
            self.on_schema(schema, privileges, purpose);
        }
    }

    /// Requires the privileges to create or alter objects of `definers`.
    fn for_definers<'d>(&mut self, definers: impl Iterator<Item = &'d Account>, purpose: &'static str) {
        let survey = self.survey;
        for definer in definers.filter(|definer| **definer != survey.account) {
            let mysql_8 =
                if survey.identity.version_at_least([8, 2]) { "SET_ANY_DEFINER" } else { "SET_USER_ID" };
            self.part_of_super(survey.part_of_super(mysql_8, "SET USER"), purpose);
            if survey.logins.iter().flatten().any(|login| login.account == *definer && login.has_system_user)
            {
                self.global("SYSTEM_USER", purpose);
            }
        }
    }

    fn into_blocker(self, name: &str, alternative: &str) -> Option<CutoverCheck> {
        let Survey { server, account, .. } = self.survey;
        let message =
            format!("account {account} lacks the privileges on {server} to {}", self.purposes.join(", "));
        let grant = |(object, privileges): (String, BTreeSet<&str>)| {
            format!("GRANT {} ON {object} TO {}", Vec::from_iter(privileges).join(", "), account.quoted())
        };
        let check = CutoverCheck::blocker(name, message, format!("Run this SQL on {server}.{alternative}"));
        (!self.purposes.is_empty()).then(|| check.with_statements(self.privileges.into_iter().map(grant)))
    }
}

/// Checks the privileges for the changes that `plan` makes on one server.
pub fn check_switch(topology: &Topology, survey: &Survey, plan: &ServerPlan) -> Vec<CutoverCheck> {
    let (mut missing, locks_accounts) =
        (Missing::new(survey), topology.options.stop_writes() == StopWrites::Accounts);
    let is_blind = locks_accounts && survey.logins.is_none();
    if is_blind {
        missing.add("`mysql`.*", "SELECT", "find the accounts that can write");
    }
    if is_blind || !plan.unlock.is_empty() {
        missing.global("CREATE USER", "lock and unlock accounts");
    }
    if (is_blind && !survey.is_tidb) || !survey.writers.users.is_empty() {
        missing.global("PROCESS", "close connections");
        if survey.writers.kill_procedure.is_none() {
            missing.part_of_super(survey.kill_privilege(), "close connections");
        }
    }
    missing.for_definers(
        plan.events.iter().map(|event| &event.definer),
        "disable and enable events without changing their definers",
    );
    if survey.is_on("read_only") && (plan.read_only.is_some() || !plan.lock.is_empty()) {
        survey
            .read_only_privileges()
            .into_iter()
            .for_each(|name| missing.part_of_super(name, "change a read-only server"));
    }
    if survey.server.side == Side::Old {
        missing.on_migrated(&["EVENT"], "see the events");
        if survey.uses_xa || !locks_accounts {
            missing.on_migrated(&["LOCK TABLES"], "wait for open transactions");
        }
        if survey.uses_xa && !survey.can_list_xa() {
            missing.global("XA_RECOVER_ADMIN", "list prepared XA transactions");
        }
    }
    let alternative = if locks_accounts {
        " If you cannot, stop the application and its events yourself, and use `--stop-writes manual`."
    } else {
        ""
    };
    let passed = || {
        CutoverCheck::passed(
            NAME,
            format!("account {} has the privileges for the switch on {}", survey.account, survey.server),
        )
    };
    let checks = [
        Some(missing.into_blocker(NAME, alternative).unwrap_or_else(passed)),
        check_system_users(topology, survey),
        check_position(survey),
    ];
    checks.into_iter().flatten().collect()
}

/// MySQL 8 lets only an account with SYSTEM_USER lock or disconnect another such account.
fn check_system_users(topology: &Topology, survey: &Survey) -> Option<CutoverCheck> {
    let mut protected = writers(topology, survey);
    protected.retain(|login| {
        login.has_system_user && !login.locked && !survey.grants.has_global(&["SYSTEM_USER"])
    });
    let flags: BTreeSet<String> =
        protected.iter().map(|login| format!("--admin {}", shell_word(&login.account.user))).collect();
    let names = list(protected.iter().map(|login| &login.account));
    let check = CutoverCheck::blocker(
        NAME,
        format!(
            "account {} cannot lock these accounts on {}, because they have SYSTEM_USER: {names}",
            survey.account, survey.server
        ),
        format!(
            "If they are administrators, add `{}`. Otherwise run this statement on {}.",
            Vec::from_iter(flags).join(" "),
            survey.server
        ),
    );
    (!protected.is_empty())
        .then(|| check.with_statements([format!("GRANT SYSTEM_USER ON *.* TO {}", survey.account.quoted())]))
}

fn check_position(survey: &Survey) -> Option<CutoverCheck> {
    let Survey { server, account, .. } = survey;
    let message = format!(
        "account {account} cannot read the binlog position of {server}, so the switch will not record it"
    );
    let check = CutoverCheck::warning(NAME, message, format!("Run this statement on {server}."));
    (survey.has_binlog() && !survey.shows_binlog_position())
        .then(|| check.with_statements([format!("GRANT REPLICATION CLIENT ON *.* TO {}", account.quoted())]))
}

/// Checks the privileges for replicating from the new side to the old side. `name` is the name of the line.
pub fn check_way_back(name: &str, topology: &Topology, survey: &Survey) -> Option<CutoverCheck> {
    let mut missing = Missing::new(survey);
    if survey.server.side == Side::New {
        if !survey.shows_binlog_position() {
            missing.global("REPLICATION CLIENT", "read the binlog");
        }
        missing.global("REPLICATION SLAVE", "read the binlog");
        return missing.into_blocker(name, "");
    }
    missing
        .on_migrated(&[&WRITE_PRIVILEGES[..], &["INDEX", "REFERENCES", "TRIGGER"]].concat(), "apply changes");
    missing.on_schema(topology.meta_schema(), &WRITE_PRIVILEGES, "keep a checkpoint");
    missing.for_definers(survey.trigger_definers.iter(), "remove and restore triggers");
    let mut alternative = "";
    if !survey.trigger_definers.is_empty()
        && !survey.is_on("log_bin_trust_function_creators")
        && !survey.grants.has_global(&["SUPER"])
    {
        missing.global("SUPER", "remove and restore triggers");
        alternative = " Setting `log_bin_trust_function_creators` can replace SUPER.";
    }
    missing.into_blocker(name, alternative)
}
