//! The privileges that a switch needs in addition to those of the task, on each kind of server.
use std::collections::BTreeSet;

use dm_proto::{error::shell_word, pb::StopWrites};
use dm_schema::TableName;
use dm_worker_db::{
    problem::Problem,
    server::{
        Capability::{self, *},
        MissingPrivileges, Role, ServerInfo,
    },
};
use dm_worker_objects::accounts::Account;

use super::{Survey, closing::list};
use crate::{
    plan::ServerPlan,
    topology::{Side, Topology},
};

const NAME: &str = "privileges";

/// The privileges that the task's account lacks on one server, with their purposes.
struct Missing<'a> {
    survey: &'a Survey,
    privileges: MissingPrivileges<'a>,
    purposes: Vec<&'static str>,
}

impl<'a> Missing<'a> {
    fn new(survey: &'a Survey) -> Self {
        Self { survey, privileges: MissingPrivileges::new(&survey.info), purposes: Vec::new() }
    }

    fn add_purpose(&mut self, purpose: &'static str) {
        if !self.purposes.contains(&purpose) {
            self.purposes.push(purpose);
        }
    }

    fn global(&mut self, capability: Capability, purpose: &'static str) {
        if self.privileges.require(capability) {
            self.add_purpose(purpose);
        }
    }

    fn on_schema(&mut self, schema: &str, capabilities: &[Capability], purpose: &'static str) {
        for capability in capabilities {
            if self.privileges.require_on(*capability, &TableName::schema_only(schema)) {
                self.add_purpose(purpose);
            }
        }
    }

    fn on_migrated(&mut self, capabilities: &[Capability], purpose: &'static str) {
        for schema in &self.survey.schemas {
            self.on_schema(schema, capabilities, purpose);
        }
    }

    /// Requires the privileges to create or alter objects of `definers`.
    fn for_definers<'d>(&mut self, definers: impl Iterator<Item = &'d Account>, purpose: &'static str) {
        let survey = self.survey;
        for definer in definers.filter(|definer| **definer != survey.account) {
            self.global(SetDefiner, purpose);
            if survey.logins.iter().flatten().any(|login| login.account == *definer && login.has_system_user)
            {
                self.global(ManageSystemUsers, purpose);
            }
        }
    }

    fn into_blocker(self, name: &str, alternative: &str) -> Option<Problem> {
        let Survey { server, account, .. } = self.survey;
        let message =
            format!("account {account} lacks the privileges on {server} to {}", self.purposes.join(", "));
        let check = Problem::blocker(name, message, format!("Run this SQL on {server}.{alternative}"));
        (!self.purposes.is_empty()).then(|| check.with_statements(self.privileges.into_statements()))
    }
}

/// Checks the privileges for the changes that `plan` makes on one server.
pub fn check_switch(topology: &Topology, survey: &Survey, plan: &ServerPlan) -> Vec<Problem> {
    let mut missing = Missing::new(survey);
    let locks_accounts = topology.options.stop_writes() == StopWrites::Accounts;
    let is_blind = locks_accounts && survey.logins.is_none();
    if is_blind {
        missing.privileges.add_on_schema(survey.info.privileges_for(ReadRows), "mysql");
        missing.add_purpose("find the accounts that can write");
    }
    if is_blind || !plan.unlock.is_empty() {
        missing.global(LockAccounts, "lock and unlock accounts");
    }
    if (is_blind && !survey.info.is_tidb()) || !survey.writers.users.is_empty() {
        missing.global(ListSessions, "close connections");
        if survey.writers.kill_procedure.is_none() {
            missing.global(KillSessions, "close connections");
        }
    }
    missing.for_definers(
        plan.events.iter().map(|event| &event.definer),
        "disable and enable events without changing their definers",
    );
    if survey.info.role() == Role::ReadOnly && (plan.read_only.is_some() || !plan.lock.is_empty()) {
        missing.global(SetReadOnly, "change a read-only server");
    }
    if survey.server.side == Side::Old {
        missing.on_migrated(&[ManageEvents], "see the events");
        if (survey.uses_xa && plan.barrier.is_none()) || !topology.options.stop_writes().is_enforced() {
            missing.on_migrated(&[LockTables], "wait for open transactions");
        }
        if survey.uses_xa {
            missing.global(ListXaTransactions, "list prepared XA transactions");
        }
    }
    let alternative = if locks_accounts {
        " If you cannot, stop the application and its events yourself, and use `--stop-writes manual`."
    } else {
        ""
    };
    let passed = || {
        Problem::passed(
            NAME,
            format!("account {} has the privileges for the switch on {}", survey.account, survey.server),
        )
    };
    let checks = [
        Some(missing.into_blocker(NAME, alternative).unwrap_or_else(passed)),
        check_system_users(survey),
        check_position(survey),
    ];
    checks.into_iter().flatten().collect()
}

/// Returns the statements that grant what the task's account lacks for a write barrier.
pub fn barrier_grants(topology: &Topology, survey: &Survey) -> Vec<String> {
    // A trigger whose definer lacks a privilege would reject the application's writes before the switch.
    let mut missing = MissingPrivileges::new(survey.info_without_role.as_ref().unwrap_or(&survey.info));
    if !survey.info.can(LogPrograms) {
        missing.require(LogPrograms);
    }
    for capability in [WriteRows, DropTables] {
        missing.require_on(capability, &TableName::schema_only(topology.meta_schema()));
    }
    for schema in survey.schemas.iter().map(TableName::schema_only) {
        missing.require_on(ManageTriggers, &schema);
        if survey.info.has_writable_peers() {
            missing.require_on(WriteRows, &schema);
        }
    }
    missing.into_statements()
}

/// Returns the statement that gives the task's account a global capability.
pub fn grant(server: &ServerInfo, capability: Capability) -> String {
    server.grants.grant_globally(server.privileges_for(capability))
}

/// MySQL 8 lets only an account with SYSTEM_USER lock or disconnect another such account.
fn check_system_users(survey: &Survey) -> Option<Problem> {
    let mut protected = Vec::from_iter(&survey.method.locked);
    protected.retain(|login| login.has_system_user && !login.locked && !survey.info.can(ManageSystemUsers));
    let flags: BTreeSet<String> =
        protected.iter().map(|login| format!("--admin {}", shell_word(&login.account.user))).collect();
    let names = list(protected.iter().map(|login| &login.account));
    let check = Problem::blocker(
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
    (!protected.is_empty()).then(|| check.with_statements([grant(&survey.info, ManageSystemUsers)]))
}

fn check_position(survey: &Survey) -> Option<Problem> {
    let Survey { server, account, .. } = survey;
    let message = format!(
        "account {account} cannot read the binlog position of {server}, so the switch will not record it"
    );
    let check = Problem::warning(NAME, message, format!("Run this statement on {server}."));
    (survey.info.has_binlog() && !survey.info.can(ReadBinlogPosition))
        .then(|| check.with_statements([grant(&survey.info, ReadBinlogPosition)]))
}

/// Checks the privileges for replicating from the new side to the old side. `name` is the name of the line.
pub fn check_way_back(name: &str, topology: &Topology, survey: &Survey) -> Option<Problem> {
    let mut missing = Missing::new(survey);
    if survey.server.side == Side::New {
        missing.global(ReadBinlog, "read the binlog");
        return missing.into_blocker(name, "");
    }
    missing.on_migrated(&[WriteRows, ChangeTables, ManageTriggers], "apply changes");
    missing.on_schema(topology.meta_schema(), &[WriteRows, DropTables], "keep a checkpoint");
    missing.for_definers(survey.trigger_definers.iter(), "remove and restore triggers");
    let mut alternative = "";
    if !survey.trigger_definers.is_empty() && !survey.info.can(LogPrograms) {
        missing.global(LogPrograms, "remove and restore triggers");
        alternative = " Setting `log_bin_trust_function_creators` can replace SUPER.";
    }
    missing.into_blocker(name, alternative)
}
