//! The definers of migrated objects: their names on the target, and whether the target can keep them.
use std::collections::BTreeSet;

use dm_dial::Query as _;
use dm_proto::{
    advice::Advice,
    config::DefinerMap,
    error::{Code, Scope, shell_word},
};
use dm_worker_core::guards::format_name_list;
use dm_worker_db::{
    connection::none_if_denied,
    problem::Problem,
    server::{Capability, ServerInfo},
};
use mysql_async::{Conn, Result};

use super::{
    account::Account,
    definition::definer_sql,
    problem::{OBJECTS, PRIVILEGES, missing_privileges_problem},
};

/// Applies the task's `definers`.
pub(crate) fn map_definer(mapping: &DefinerMap, definer: &Account) -> Account {
    let find = |host: &str| mapping.get(&format!("{}@{host}", definer.user));
    let mut mapped = find(&definer.host.to_lowercase());
    // A role of MariaDB has no host, so the mapping's entry for the host `%` applies to it too.
    if mapped.is_none() && definer.host.is_empty() {
        mapped = find("%");
    }
    mapped.map_or_else(|| definer.clone(), |name| Account::parse(name))
}

/// Appends the advice to replace `definers` by `substitute`.
pub(crate) fn advise_mapping<'a>(
    problem: Problem,
    definers: impl IntoIterator<Item = &'a Account>,
    substitute: &Account,
) -> Problem {
    let mut entries = Vec::new();
    let mut flags = Vec::new();
    for definer in definers {
        entries.push(format!("{:?}: {:?}", definer.to_string(), substitute.to_string()));
        flags.push(format!("--definer {}", shell_word(&format!("{definer}={substitute}"))));
    }
    let preceding = |advice: Advice, way: String| {
        let mapping = Advice::from(format!(
            "To let the objects run as {substitute}, which must then never be dropped, add {way}."
        ));
        if advice.is_empty() { mapping } else { mapping.followed_by(advice) }
    };
    Problem {
        advice: preceding(problem.advice, format!("`definers: {{{}}}` to the task file", entries.join(", "))),
        flag_advice: preceding(problem.flag_advice.into(), format!("`{}`", flags.join(" "))).into(),
        ..problem
    }
}

/// The accounts of the target, as far as the task's account can see them.
pub(crate) struct TargetAccounts {
    pub own: Account,
    existing: Option<BTreeSet<Account>>,
    with_system_user: Option<BTreeSet<Account>>,
}

impl TargetAccounts {
    /// Reads the grant tables only if one of the `definers` is another account.
    pub(crate) async fn read(conn: &mut Conn, target: &ServerInfo, definers: &[Account]) -> Result<Self> {
        let own = Account::parse(&conn.query::<String, _>("SELECT CURRENT_USER()").await?.concat());
        let mut accounts = Self { own, existing: None, with_system_user: None };

        if definers.iter().any(|definer| *definer != accounts.own) {
            accounts.existing = list_accounts(conn, "mysql.user").await?;
            if !target.is_tidb() && !target.can(Capability::ManageSystemUsers) {
                accounts.with_system_user =
                    list_accounts(conn, "mysql.global_grants WHERE PRIV = 'SYSTEM_USER'").await?;
            }
        }
        Ok(accounts)
    }

    /// Returns whether the target has an account, or `None` if `mysql.user` was not read.
    fn has(&self, account: &Account) -> Option<bool> {
        Some(self.existing.as_ref()?.contains(&Account::new(&account.user, account.host.to_lowercase())))
    }

    /// Returns the target's name of a definer. A role has no host on MariaDB, and the host `%` on MySQL.
    pub(crate) fn translate(&self, definer: Account, source: &ServerInfo, target: &ServerInfo) -> Account {
        let role = Account::new(&definer.user, "");
        match (source.is_mariadb(), target.is_mariadb(), definer.host.as_str()) {
            (true, false, "") => Account::new(definer.user, "%"),
            (_, true, "%") if self.has(&definer) == Some(false) && self.has(&role) == Some(true) => role,
            _ => definer,
        }
    }

    fn has_system_user(&self, account: &Account) -> bool {
        match &self.with_system_user {
            Some(accounts) => accounts.contains(account),
            // The grants are unknown. Every installation gives root@localhost the privilege, so that is assumed. For
            // any other definer, the target's rejection reveals it later.
            None => *account == Account::new("root", "localhost") && self.has(account) != Some(false),
        }
    }

    /// Returns a problem unless the target's account may create objects for these other accounts.
    pub(crate) fn check_privilege(
        &self,
        target: &ServerInfo,
        mut definers: BTreeSet<&Account>,
    ) -> Option<Problem> {
        let mut missing = target.missing_globally(Capability::SetDefiner);
        let is_withheld = target.withholder(Capability::SetDefiner).is_some();
        if !target.is_tidb() && definers.iter().any(|definer| self.has_system_user(definer)) {
            missing.extend(target.missing_globally(Capability::ManageSystemUsers));
        }
        if definers.is_empty() || missing.is_empty() {
            return None;
        }

        let provider =
            target.provider().filter(|_| missing.iter().any(|name| target.withholds_privilege(name)));
        if provider.is_some() && !is_withheld {
            definers.retain(|definer| self.has_system_user(definer));
        }

        let what = format!("create objects with the definer {}", list_definers(&definers));
        Some(match provider {
            Some(provider) => {
                let problem = Problem::blocker(
                    PRIVILEGES,
                    format!("{provider} does not let the task's account on the target {what}"),
                    "",
                );
                advise_mapping(problem, definers, &self.own).with_code(Code::CheckFailed)
            }
            None => {
                let problem = missing_privileges_problem(
                    Scope::Downstream,
                    &what,
                    [target.grants.grant_globally(&missing)],
                );
                let problem = Problem {
                    advice: Advice::from("Otherwise run this SQL on the target.")
                        .or_with_script("Otherwise run the script on the target."),
                    flag_advice: "Otherwise grant the privilege.".to_owned(),
                    ..problem
                };
                advise_mapping(problem, definers, &self.own)
            }
        })
    }

    /// Returns a problem unless the definers exist. A server accepts an object without its definer, but every use then
    /// fails, and so does every write to the table of such a trigger.
    pub(crate) fn check_existence(
        &self,
        target: &ServerInfo,
        definers: &BTreeSet<Account>,
    ) -> Option<Problem> {
        let missing = BTreeSet::from_iter(
            definers.iter().filter(|definer| **definer != self.own && self.has(definer) != Some(true)),
        );
        if missing.is_empty() {
            return None;
        }
        if self.existing.is_none() {
            let grant = format!("GRANT SELECT (User, Host) ON mysql.user TO {}", target.grants.account());
            return Some(missing_privileges_problem(
                Scope::Downstream,
                "check that the definers exist",
                [grant],
            ));
        }

        let message =
            format!("the target lacks these definers of migrated objects: {}", list_definers(&missing));
        let advice = |alternative| {
            format!("Otherwise create the accounts on the target with their privileges, or {alternative}.")
        };
        let problem = Problem::blocker(OBJECTS, message, advice("add `accounts` to the task's `objects`"));
        Some(advise_mapping(
            Problem { flag_advice: advice("use --objects all"), ..problem },
            missing,
            &self.own,
        ))
    }
}

fn list_definers(definers: &BTreeSet<&Account>) -> String {
    format_name_list(&Vec::from_iter(definers.iter().copied().map(definer_sql)))
}

async fn list_accounts(conn: &mut Conn, rows: &str) -> Result<Option<BTreeSet<Account>>> {
    let rows: Option<Vec<(String, String)>> =
        none_if_denied(conn.query(format!("SELECT User, Host FROM {rows}")).await)?;
    Ok(rows
        .map(|rows| rows.into_iter().map(|(user, host)| Account::new(user, host.to_lowercase())).collect()))
}
