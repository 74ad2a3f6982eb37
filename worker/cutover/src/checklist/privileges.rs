//! The privileges that a switch needs in addition to those of the task, on each kind of server.
use std::collections::BTreeSet;

use dm_proto::{
    advice::Advice,
    config::ObjectGroup,
    error::shell_word,
    pb::{MissingGrant, StopWrites},
};
use dm_schema::TableName;
use dm_worker_db::{
    problem::Problem,
    server::{
        Capability::{self, *},
        MissingPrivileges, Role, ServerInfo,
    },
};
use dm_worker_objects::accounts::Account;

use super::{application::grant_digests, survey::Survey};
use crate::{
    names::format_list,
    plan::ServerPlan,
    topology::{Side, Topology},
};

const NAME: &str = "privileges";

/// The privileges that the task's account lacks on one server, with their purposes.
struct Missing<'a> {
    survey: &'a Survey,
    privileges: MissingPrivileges<'a>,
    purposes: Vec<&'static str>,
    /// The purposes for which a managed service withholds a privilege.
    impossible: BTreeSet<&'static str>,
    /// The provider's procedure that replaces the privilege to close connections.
    procedure: Option<&'static str>,
}

impl<'a> Missing<'a> {
    fn new(survey: &'a Survey) -> Self {
        Self {
            survey,
            privileges: MissingPrivileges::new(&survey.info),
            purposes: Vec::new(),
            impossible: BTreeSet::new(),
            procedure: None,
        }
    }

    fn add_purpose(&mut self, purpose: &'static str) {
        if !self.purposes.contains(&purpose) {
            self.purposes.push(purpose);
        }
    }

    fn global(&mut self, capability: Capability, purpose: &'static str) {
        if capability != CreateProgramsWithBinlog && self.survey.info.withholder(capability).is_some() {
            self.impossible.insert(purpose);
        } else if self.privileges.require(capability) {
            self.add_purpose(purpose);
        }
    }

    fn for_disconnecting(&mut self) {
        const PURPOSE: &str = "close connections";
        self.global(ListSessions, PURPOSE);
        if self.survey.writers.kill_procedure.is_some() {
            return;
        }

        match self.survey.info.withholder(KillSessions).and_then(|provider| provider.kill_procedure()) {
            Some(procedure) => {
                self.procedure = Some(procedure);
                self.add_purpose(PURPOSE);
            }
            None => self.global(KillSessions, PURPOSE),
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

    /// Returns a blocker for the privileges that can be granted, and another for those that cannot. `way_out` tells the
    /// operator how to continue without them.
    fn into_blockers(self, name: &str, way_out: &str) -> Vec<Problem> {
        let Survey { server, account, info, .. } = self.survey;
        let mut lines = Vec::new();

        if !self.purposes.is_empty() {
            let message =
                format!("account {account} lacks the privileges on {server} to {}", self.purposes.join(", "));
            let mut statements = Vec::from_iter(
                self.procedure
                    .map(|name| format!("GRANT EXECUTE ON PROCEDURE {name} TO {}", info.grants.account())),
            );
            statements.extend(self.privileges.into_statements());
            let advice = Advice::from(format!("Run this SQL on {server}. If you cannot, {way_out}."))
                .or_with_script(format!("Without these privileges, {way_out}."));
            lines.push(Problem::blocker(name, message, advice).with_grants(server.scope(), statements));
        }

        if let Some(provider) = info.provider()
            && !self.impossible.is_empty()
        {
            let message = format!(
                "{provider} makes it impossible for account {account} on {server} to {}",
                Vec::from_iter(self.impossible).join(", ")
            );
            lines.push(Problem::blocker(name, message, format!("To continue, {way_out}.")));
        }
        lines
    }
}

/// Returns whether an account that cannot see the writers should get the means to disconnect them.
fn may_disconnect(survey: &Survey) -> bool {
    let info = &survey.info;
    let is_possible = info.provider().is_some() || info.can(KillSessions) || info.can_obtain(KillSessions);
    is_possible && !info.is_tidb() && !survey.cannot_kill_sessions()
}

/// Checks the privileges for the changes that `plan` makes on one server.
pub(super) fn check_switch(topology: &Topology, survey: &Survey, plan: &ServerPlan) -> Vec<Problem> {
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
    if (is_blind && may_disconnect(survey)) || !survey.writers.users.is_empty() {
        missing.for_disconnecting();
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
        if topology.anticipates_programs() && survey.is_blind() && survey.info.can_obtain(SetDefiner) {
            missing.privileges.require(SetDefiner);
        }
        if (survey.uses_xa && plan.barrier.is_none()) || !topology.options.stop_writes().is_enforced() {
            missing.on_migrated(&[LockTables], "wait for open transactions");
        }
        if survey.uses_xa {
            missing.global(ListXaTransactions, "list prepared XA transactions");
        }
    }

    let way_out = if topology.options.stop_writes().is_enforced() {
        "stop the application and its events yourself, and use `--stop-writes manual`"
    } else {
        "switch the application by hand"
    };
    let mut checks = missing.into_blockers(NAME, way_out);

    // SHOW DATABASES can prove that the server has no other database, which avoids a write barrier and the time that
    // its triggers take. That does not justify a line of its own, so the GRANT is only added to an existing blocker.
    if let Some(line) = checks.first_mut()
        && topology.is_before_copy
        && locks_accounts
        && !survey.sees_all_databases()
        && !survey.info.grants.has_global(&["SHOW DATABASES"])
    {
        let grant = survey.info.grants.grant_globally(&["SHOW DATABASES"]);
        line.grants.push(MissingGrant { on_target: survey.server.side == Side::New, statement: grant });
    }

    if checks.is_empty() {
        checks.push(Problem::passed(
            NAME,
            format!("account {} has the privileges for the switch on {}", survey.account, survey.server),
        ));
    }
    checks.extend(check_system_users(survey).into_iter().chain(check_position(survey)));
    checks
}

/// Returns the statements that grant what the task's account lacks for a write barrier.
pub(super) fn barrier_grants(topology: &Topology, survey: &Survey) -> Vec<String> {
    // A trigger whose definer lacks a privilege would reject the application's writes before the switch. Triggers do
    // not get the privileges of a MariaDB role, so those do not count.
    let mut missing = MissingPrivileges::new(survey.info_without_role.as_ref().unwrap_or(&survey.info));
    if !survey.info.can(CreateProgramsWithBinlog) {
        missing.require(CreateProgramsWithBinlog);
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
pub(super) fn grant(server: &ServerInfo, capability: Capability) -> String {
    server.grants.grant_globally(server.privileges_for(capability))
}

/// Returns a blocker if an account to lock has SYSTEM_USER, and the task's account does not. MySQL 8 requires that
/// privilege to lock or disconnect any account that has it.
fn check_system_users(survey: &Survey) -> Option<Problem> {
    let mut protected = Vec::from_iter(&survey.method.locked);
    protected.retain(|login| login.has_system_user && !login.locked && !survey.info.can(ManageSystemUsers));
    if protected.is_empty() {
        return None;
    }

    let flags: BTreeSet<String> =
        protected.iter().map(|login| format!("--admin {}", shell_word(&login.account.user))).collect();
    let names = format_list(protected.iter().map(|login| &login.account));
    let check = Problem::blocker(
        NAME,
        format!(
            "account {} cannot lock these accounts on {}, because they have SYSTEM_USER: {names}",
            survey.account, survey.server
        ),
        format!("If they are administrators, add `{}`.", Vec::from_iter(flags).join(" ")),
    );

    if survey.info.withholder(ManageSystemUsers).is_some() {
        return Some(check);
    }
    let otherwise = Advice::from(format!("Otherwise run this statement on {}.", survey.server))
        .or_with_script(format!("Otherwise run the script on {}.", survey.server));
    let advice = check.advice.followed_by(otherwise);
    Some(
        Problem { advice, ..check }
            .with_grants(survey.server.scope(), [grant(&survey.info, ManageSystemUsers)]),
    )
}

fn check_position(survey: &Survey) -> Option<Problem> {
    if !survey.info.has_binlog() || survey.info.can(ReadBinlogPosition) {
        return None;
    }

    let Survey { server, account, .. } = survey;
    let message = format!(
        "account {account} cannot read the binlog position of {server}, so the switch will not record it"
    );
    let check =
        Problem::warning(NAME, message, Advice::pointing_to_sql(format!("Run this statement on {server}.")));
    Some(check.with_grants(server.scope(), [grant(&survey.info, ReadBinlogPosition)]))
}

/// Checks the privileges for replicating from the new side to the old side. `name` is the name of the line.
pub(super) fn check_way_back(name: &str, topology: &Topology, survey: &Survey) -> Vec<Problem> {
    const WAY_OUT: &str = "switch without `--reverse`";
    let mut missing = Missing::new(survey);
    if survey.server.side == Side::New {
        missing.global(ReadBinlog, "read the binlog");
        let mut lines = missing.into_blockers(name, WAY_OUT);
        // `--back` reads the target's digests to try the application's statements. That does not justify a line of its
        // own, so the GRANT is only added to an existing blocker.
        if let Some(line) = lines.first_mut()
            && topology.is_before_copy
        {
            line.grants.extend(
                grant_digests(&survey.info).map(|statement| MissingGrant { on_target: true, statement }),
            );
        }
        return lines;
    }

    missing.on_migrated(&[WriteRows, ChangeTables, ManageTriggers], "apply changes");
    missing.on_schema(topology.meta_schema(), &[WriteRows, DropTables], "keep a checkpoint");
    missing.for_definers(survey.trigger_definers.iter(), "restore the triggers of other definers");
    if topology.anticipates_programs() && survey.is_blind() {
        missing.privileges.anticipate_programs();
        missing.on_schema(topology.meta_schema(), &[ManageTriggers], "try the triggers");
    }
    let mut alternative = "";
    if !survey.trigger_definers.is_empty() && !survey.info.can(CreateProgramsWithBinlog) {
        missing.global(CreateProgramsWithBinlog, "remove and restore triggers");
        alternative = alternative_to_super(&survey.info);
    }

    let mut lines = missing.into_blockers(name, WAY_OUT);
    for line in &mut lines {
        line.advice += alternative;
    }
    lines
}

/// Warns about the further privileges that `--back` will need, when there may be no time to obtain them.
pub(super) fn check_switch_back(name: &str, topology: &Topology, survey: &Survey) -> Vec<Problem> {
    let mut missing = Missing::new(survey);
    let method = topology.options.stop_writes();
    let mut lines = Vec::new();

    if survey.server.side == Side::Old {
        if topology.selects(ObjectGroup::Triggers) && !survey.trigger_definers.is_empty() {
            missing.on_schema(topology.meta_schema(), &[ManageTriggers], "try the triggers");
        }
    } else if method.is_enforced() && survey.logins.is_some() {
        if method == StopWrites::Accounts && !survey.cannot_kill_sessions() {
            missing.global(LockAccounts, "lock and unlock accounts");
            missing.for_disconnecting();
        }
        let grants = barrier_grants(topology, survey);
        let is_shared = !survey.clients.other_databases.is_empty() || !survey.method.shared.is_empty();
        if !grants.is_empty()
            && (method == StopWrites::Databases || survey.cannot_kill_sessions() || is_shared)
        {
            let Survey { server, account, .. } = survey;
            let message = format!("account {account} cannot create a write barrier on {server}");
            let advice = Advice::pointing_to_sql(format!("Run this SQL on {server}."))
                + alternative_to_super(&survey.info);
            lines.push(Problem::warning(name, message, advice).with_grants(server.scope(), grants));
        }
    } else if !method.is_enforced() {
        missing.on_migrated(&[LockTables], "wait for open transactions");
    }

    lines.extend(missing.into_blockers(name, "plan to stop the writes and to create the objects by hand"));
    for line in &mut lines {
        line.tolerate();
        line.message.insert_str(0, "for `--back`, ");
    }
    lines
}

/// Returns a sentence for the advice, if its statements grant SUPER only for the sake of the binlog.
pub(super) fn alternative_to_super(server: &ServerInfo) -> &'static str {
    if server.can(CreateProgramsWithBinlog) || server.provider().is_some() {
        ""
    } else {
        " Setting `log_bin_trust_function_creators` can replace SUPER."
    }
}
