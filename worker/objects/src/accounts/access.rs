//! Checks that the application's accounts can log in to the target after a switch, and have their privileges there.
//!
//! This compares effective privileges, so it does not matter who has created an account, or through which role or
//! pattern it has a privilege.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::error::{Scope, shell_word};
use dm_schema::TableName;
use dm_worker_core::guards::format_name_list;
use dm_worker_db::{failure::Failure, problem::Problem};

use super::{
    Account,
    catalog::AccountCatalog,
    plan::{AccountPlan, Step, plan_accounts},
    right::{Level, Right, WRITE_PRIVILEGES, escape_pattern},
    selection::supported_right,
    snapshot::AccountSnapshot,
};
use crate::{definers::advise_mapping, kind::ObjectKind, need::MigratedObject};

const NAME: &str = "accounts";
/// The privileges without which ordinary requests fail. If one is missing on the target, the switch is blocked.
const REQUEST_PRIVILEGES: [&str; 7] =
    ["SELECT", "INSERT", "UPDATE", "DELETE", "EXECUTE", "LOCK TABLES", "CREATE TEMPORARY TABLES"];
/// The privileges for DDL. An operator may have withheld them on purpose, so a client that lacks one gets only a
/// warning.
const SCHEMA_PRIVILEGES: [&str; 11] = [
    "CREATE",
    "ALTER",
    "DROP",
    "INDEX",
    "REFERENCES",
    "CREATE VIEW",
    "SHOW VIEW",
    "CREATE ROUTINE",
    "ALTER ROUTINE",
    "TRIGGER",
    "EVENT",
];

/// The facts about a planned switch that decide which accounts must work after it.
pub struct SwitchFacts<'a> {
    pub is_admin: &'a (dyn Fn(&Account) -> bool + Sync),
    /// The users that have a session in a migrated database.
    pub active_users: BTreeSet<String>,
    /// The accounts that the switch unlocks on the target.
    pub unlocked: BTreeSet<Account>,
    /// The switch would unlock an account that the operator creates now.
    pub unlocks_prepared: bool,
    pub objects: &'a [MigratedObject],
    pub is_back: bool,
    pub is_before_copy: bool,
}

/// Compares the accounts of one snapshot.
pub(super) struct AccessCheck<'a> {
    pub snapshot: &'a AccountSnapshot,
    pub switch: &'a SwitchFacts<'a>,
    /// The results of [`fold_name`] for the target's tables, views and routines.
    pub target_objects: BTreeSet<String>,
    pub copies_accounts: bool,
    pub is_same_host: bool,
    /// The task has logged in to both servers with the same password. `None` if that is unknown.
    pub has_one_password: Option<bool>,
}

/// A user of the source with the privileges that it needs on the target.
struct Client<'a> {
    account: &'a Account,
    needs: BTreeSet<Right>,
    /// A grant names a migrated database, whereas backups and monitors have only global privileges.
    has_named_grant: bool,
}

impl Client<'_> {
    fn writes(&self) -> bool {
        self.needs.iter().any(|right| is_among(right, &WRITE_PRIVILEGES[..3]))
    }
}

impl AccessCheck<'_> {
    pub(super) fn run(&self) -> Result<Vec<Problem>, Failure> {
        let AccountSnapshot { source, .. } = self.snapshot;
        let plans = if self.copies_accounts { plan_accounts(self.snapshot) } else { Vec::new() };

        let mut clients = Vec::new();
        for (account, user) in &source.accounts {
            if user.locked || user.is_role || account.user.is_empty() || source.is_system(account) {
                continue;
            }
            let client = self.describe_client(account)?;
            if !client.needs.is_empty() {
                clients.push(client);
            }
        }

        let is_exempt = |account: &Account| {
            *account == source.own || account.is_default_administrator() || (self.switch.is_admin)(account)
        };
        let has_own_account = clients.iter().any(|client| client.writes() && !is_exempt(client.account));

        let mut lines = Vec::new();
        let mut checked = Vec::new();
        for client in &clients {
            let account = client.account;
            let is_active = self.switch.active_users.contains(&account.user);
            let uses_root = account.user == "root" && !account.is_local() && (is_active || !has_own_account);
            // On the way back, an account with only global privileges is an administrator or a monitor of the server
            // that is being closed. The other server does not need it, so it is skipped.
            if (is_exempt(account) && !uses_root) || (self.switch.is_back && !client.has_named_grant) {
                continue;
            }

            let mut found = match plans.iter().find(|plan| plan.account == *account && plan.is_held) {
                Some(plan) => self.check_copy(client, plan),
                None => self.check_client(client),
            };
            if !(client.has_named_grant || client.writes() || is_active) {
                for problem in &mut found {
                    problem.tolerate();
                }
            }
            lines.extend(found);
            lines.extend(self.check_remote_login(account));
            checked.push(account.to_string());
        }

        lines.extend(self.check_definers(&plans)?);
        if self.snapshot.is_after_switch {
            for account in
                source.accounts.keys().filter(|account| !is_exempt(account) && !source.is_system(account))
            {
                lines.extend(self.check_revoked(account)?);
            }
        }

        if lines.is_empty() && !checked.is_empty() {
            let message = format!(
                "these accounts will have their privileges on the target: {}",
                format_name_list(&checked)
            );
            lines.push(Problem::passed(NAME, message));
        }
        Ok(lines)
    }

    fn describe_client<'c>(&self, account: &'c Account) -> Result<Client<'c>, Failure> {
        let AccountSnapshot { source, target, router, .. } = self.snapshot;
        let mut client = Client { account, needs: BTreeSet::new(), has_named_grant: false };
        for (from, to) in router.databases() {
            for name in REQUEST_PRIVILEGES.into_iter().chain(SCHEMA_PRIVILEGES) {
                if has_effective_right(source, account, &Right::privilege(database_level(source, from), name))
                {
                    client.needs.insert(Right::privilege(database_level(target, to), name));
                }
            }
        }

        for grantee in source.with_roles(source.login_roles(account)).into_iter().chain([account]) {
            for right in router.route_rights(source, grantee)?.into_iter().filter(Right::concerns_data) {
                let Right::Privilege { level, name } = &right else { continue };
                client.has_named_grant |= *level != Level::Global;
                match level {
                    Level::Global | Level::Database(_) => {}
                    Level::Routine(..) if target.server.is_tidb() => {}
                    // A GRANT on an object that the target lacks would fail, so the privilege is not required. The line
                    // `objects` reports the missing object.
                    Level::Table(object) | Level::Column(object, _) | Level::Routine(object, _)
                        if !self.may_exist(object) => {}
                    Level::Column(table, _) if !target.enforces_column_privileges() => {
                        client.needs.insert(Right::privilege(Level::Table(table.clone()), name));
                    }
                    _ if target.privileges.contains(name) => {
                        client.needs.insert(right);
                    }
                    _ => {}
                }
            }
        }
        Ok(client)
    }

    /// Returns whether the target has an object, or may still get it from the task.
    fn may_exist(&self, object: &TableName) -> bool {
        let name = fold_name(object);
        self.switch.is_before_copy
            || self.target_objects.contains(&name)
            || self.switch.objects.iter().any(|object| fold_name(&object.wanted.key.name) == name)
    }

    /// Checks an account that the task copies. The report of the copy covers everything except one case, which is
    /// checked here: a target that ignores column privileges needs a privilege on the whole table instead.
    fn check_copy(&self, client: &Client<'_>, plan: &AccountPlan) -> Vec<Problem> {
        let AccountSnapshot { target, wanted, .. } = self.snapshot;
        let is_granted = |right: &Right| wanted.values().any(|copy| copy.rights.contains(right));
        let lost = client.needs.iter().filter(|right| {
            matches!(right, Right::Privilege { level: Level::Table(_), .. })
                && !target.enforces_column_privileges()
                && !is_granted(right)
        });
        Vec::from_iter(self.check_rights("account", &plan.account, lost, &REQUEST_PRIVILEGES))
    }

    fn check_client(&self, client: &Client<'_>) -> Vec<Problem> {
        let AccountSnapshot { source, target, .. } = self.snapshot;
        let Some(account) = self.find_login(client.account) else {
            return vec![self.missing_account(client)];
        };
        let user = &target.accounts[account];
        let mut lines =
            Vec::from_iter(self.check_rights("account", account, client.needs.iter(), &REQUEST_PRIVILEGES));

        let alter =
            |problem: Problem, sql: String| problem.with_statements([sql]).on_server(Scope::Downstream);
        if user.locked && !self.switch.unlocked.contains(account) {
            let message =
                format!("account {account} is locked on the target, and the switch will not unlock it");
            let problem =
                Problem::blocker(NAME, message, "If the application uses it, unlock it on the target.");
            lines.push(alter(problem, format!("ALTER USER {} ACCOUNT UNLOCK", account.quoted())));
        }

        let original = &source.accounts[client.account].credential;
        let is_tasks_account = *client.account == source.own && *account == target.own;
        let is_same = if is_tasks_account && self.has_one_password.is_some() {
            self.has_one_password
        } else {
            user.credential.has_same_password(original)
        };
        let is_usable = user.credential.supported_by(&target.plugins, target.is_mariadb).is_some()
            || is_same == Some(true);
        if user.credential.is_placeholder() || (user.credential.expired && !original.expired) || !is_usable {
            let problem = Problem::blocker(
                NAME,
                format!("account {account} has no valid password on the target"),
                "Set its password.",
            );
            lines.push(alter(problem, Step::Password.sql(account, target)));
        } else if account.user == "root" && is_same != Some(true) {
            // Nobody has prepared this account for the application, so its password is likely to differ.
            let message = format!(
                "the application appears to use {}, whose password on the target is not known to be the same",
                client.account
            );
            lines.push(Problem::blocker(
                NAME,
                message,
                "Give the application an account of its own, or the target's password.",
            ));
        } else if is_same == Some(false) && !self.copies_accounts {
            let message = format!("account {account} has another password on the target");
            lines.push(Problem::warning(NAME, message, "Give the application that password at the switch."));
        } else if is_tasks_account && is_same.is_none() && !self.copies_accounts {
            let message = format!("account {account} is not known to have the same password on the target");
            lines.push(Problem::warning(
                NAME,
                message,
                "If it differs, give it to the application at the switch.",
            ));
        }
        lines
    }

    /// Returns the account as which the clients of a source account log in to the target.
    fn find_login(&self, account: &Account) -> Option<&Account> {
        let target = &self.snapshot.target;
        let users =
            target.accounts.iter().filter(|(other, user)| other.user == account.user && !user.is_role);
        // A local client of the source reaches the target from an address that only the operator knows, so any host
        // matches a local account.
        let matching = users
            .map(|(other, _)| other)
            .filter(|other| *other == account || other.host_includes(account) || account.is_local());
        // The same host is the best match, and otherwise the most specific pattern.
        matching.max_by_key(|other| (*other == account, other.host.replace('%', "").len()))
    }

    fn missing_account(&self, Client { account, needs, .. }: &Client<'_>) -> Problem {
        let is_root = account.user == "root";
        let lock = if self.switch.unlocks_prepared && !is_root { " ACCOUNT LOCK" } else { "" };
        let mut statements = vec![Step::CreateUser.sql(account, &self.snapshot.target) + lock];
        statements.extend(grant_statements(needs.iter(), account));

        let mut advice = "Create it on the target, with its password in place of <password>".to_owned();
        let mut problem = Problem::blocker(
            NAME,
            format!("account {account} is missing on the target"),
            format!("{advice}."),
        );
        if !self.copies_accounts && !is_root {
            advice = format!(
                "If it is not the application's, add `--admin {}`. {advice}, or",
                shell_word(&account.user)
            );
            problem.advice = format!("{advice} add `accounts` to the task's `objects`.").into();
            problem.flag_advice = format!("{advice} run `dmctl migrate` with --objects all.");
        }

        let early = statements[..1]
            .iter()
            .cloned()
            .chain(grant_statements(needs.iter().filter(|right| right.needs_no_object()), account));
        problem.with_script(Scope::Downstream, early).with_statements(statements)
    }

    /// Reports the `needs` that an account of the target lacks. Only the `essential` privileges block a switch.
    fn check_rights<'r>(
        &self,
        kind: &str,
        account: &Account,
        needs: impl Iterator<Item = &'r Right>,
        essential: &[&str],
    ) -> Option<Problem> {
        let mut missing =
            Vec::from_iter(needs.filter(|right| !has_effective_right(&self.snapshot.target, account, right)));
        missing.sort_by_key(|right| !is_among(right, essential));
        let is_blocker = is_among(missing.first()?, essential);

        let labels = format_name_list(&Vec::from_iter(group_by_level(missing.iter().copied())));
        let mut problem = Problem::blocker(
            NAME,
            format!("on the target, {kind} {account} lacks {labels}"),
            "Grant the privileges on the target.",
        );
        if !is_blocker {
            problem.tolerate();
        }

        let early =
            grant_statements(missing.iter().copied().filter(|right| right.needs_no_object()), account);
        problem.waits_for_copy = early.is_empty();
        Some(
            problem
                .with_script(Scope::Downstream, early)
                .with_statements(grant_statements(missing.into_iter(), account)),
        )
    }

    /// Names the privileges that an account has lost since the previous switch, and still has on the idle side.
    fn check_revoked(&self, account: &Account) -> Result<Option<Problem>, Failure> {
        let AccountSnapshot { source, target, router, .. } = self.snapshot;
        let is_reopened = self.switch.unlocked.contains(account);
        if !target.accounts.get(account).is_some_and(|user| is_reopened || user.is_role || !user.locked) {
            return Ok(None);
        }

        let mut kept = BTreeSet::new();
        for grantee in source.with_roles([account]) {
            kept.extend(router.route_rights(source, grantee)?);
        }

        let rights = target.rights(account);
        let revoked = Vec::from_iter(rights.iter().filter(|right| {
            // Each server has its own monitors, which have only global privileges. Global privileges are therefore
            // compared only for an account that the switch unlocks.
            right.concerns_data()
                && (is_reopened || right.global_name().is_none())
                && router.affects_migrated_database(right, rights)
                && router.may_be_copied(right)
                && supported_right(right, source).is_some()
                && !kept.iter().any(|held| held.includes(right, target.names))
        }));
        let labels = group_by_level(revoked.into_iter());
        if labels.is_empty() {
            return Ok(None);
        }

        let message = format!(
            "account {account} regains {}, which it has only on the target",
            format_name_list(&labels)
        );
        let statements = labels.iter().map(|label| format!("REVOKE {label} FROM {}", target.quote(account)));
        let problem = Problem::warning(NAME, message, "To keep that revoked, run this SQL on the target.");
        Ok(Some(problem.with_statements(statements).shown_before_switch()))
    }

    /// Warns about a user that can log in only on the database's own machine, which changes with the switch.
    fn check_remote_login(&self, account: &Account) -> Option<Problem> {
        let mut all = self.snapshot.source.accounts.keys().chain(self.snapshot.target.accounts.keys());
        if self.is_same_host
            || self.switch.is_back
            || all.any(|other| other.user == account.user && !other.is_local())
        {
            return None;
        }

        let message = format!("account {account} can log in only on the machine of its server");
        Some(Problem::warning(
            NAME,
            message,
            "Unless the application moves too, create the user for the application's host.",
        ))
    }

    /// Checks that each definer keeps those of its privileges that its objects can use.
    fn check_definers(&self, plans: &[AccountPlan]) -> Result<Vec<Problem>, Failure> {
        let target = &self.snapshot.target;
        let mut used: BTreeMap<(&Account, &Account), Vec<&str>> = BTreeMap::new();
        for MigratedObject { original, wanted } in
            self.switch.objects.iter().filter(|object| object.wanted.runs_as_definer())
        {
            let names = used.entry((&original.definer, &wanted.definer)).or_default();
            let tokens = wanted.tokens();
            names.extend(
                REQUEST_PRIVILEGES[..4].iter().filter(|verb| tokens.iter().any(|token| token.is_word(verb))),
            );
            names.push(match wanted.key.kind {
                ObjectKind::View => "SELECT",
                ObjectKind::Trigger => "TRIGGER",
                ObjectKind::Event => "EVENT",
                _ => "EXECUTE",
            });
        }

        let mut lines = Vec::new();
        for ((original, definer), names) in used {
            let is_covered_by_copy = plans.iter().any(|plan| {
                plan.account == *definer
                    && (plan.shadows.is_some() || (plan.is_held && original.user == definer.user))
            });
            if is_covered_by_copy {
                continue;
            }

            if target.accounts.contains_key(definer) {
                let needs = self.describe_client(original)?.needs;
                lines.extend(self.check_rights(
                    "definer",
                    definer,
                    needs.iter().filter(|right| is_among(right, &names)),
                    &names,
                ));
            } else if self.copies_accounts && !self.snapshot.wanted.contains_key(definer) {
                let problem = Problem::blocker(
                    NAME,
                    format!("the target lacks the definer {definer}, which the task cannot copy"),
                    "",
                );
                lines.push(advise_mapping(problem, [original], &target.own));
            }
        }
        Ok(lines)
    }
}

/// Returns a name in lower case for comparisons, because the grant tables can spell it in another case than the
/// catalog.
pub(super) fn fold_name(name: &TableName) -> String {
    name.quoted().to_lowercase()
}

fn is_among(right: &Right, names: &[&str]) -> bool {
    matches!(right, Right::Privilege { name, .. } if names.contains(&name.as_str()))
}

fn database_level(server: &AccountCatalog, database: &str) -> Level {
    Level::Database(if server.names.literal_names { database.to_owned() } else { escape_pattern(database) })
}

/// Returns whether an account has `right`. The grants to the same user at a wider host count too, because servers match
/// them by the client's address.
fn has_effective_right(server: &AccountCatalog, account: &Account, right: &Right) -> bool {
    let wider =
        server.namesakes(account).filter(|other| other.user == account.user && other.host_includes(account));
    server.has_right(account, right)
        || wider
            .flat_map(|other| server.rights(other))
            .any(|held| held.global_name().is_none() && held.includes(right, server.names))
}

/// Returns a text such as ``SELECT, INSERT ON `shop`.*`` for each level.
fn group_by_level<'r>(rights: impl Iterator<Item = &'r Right>) -> Vec<String> {
    let mut by_level: BTreeMap<&Level, Vec<&str>> = BTreeMap::new();
    let mut texts = Vec::new();
    for right in rights {
        match right {
            Right::Privilege { level, name } if !matches!(level, Level::Column(..)) => {
                by_level.entry(level).or_default().push(name)
            }
            _ => texts.push(right.label()),
        }
    }
    texts.extend(by_level.iter().map(|(level, names)| format!("{} ON {}", names.join(", "), level.sql())));
    texts
}

fn grant_statements<'r>(rights: impl Iterator<Item = &'r Right>, account: &Account) -> Vec<String> {
    group_by_level(rights)
        .iter()
        .map(|text| format!("GRANT {text} TO {}", crate::definition::definer_sql(account)))
        .collect()
}
