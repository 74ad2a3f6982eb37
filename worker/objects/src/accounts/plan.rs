//! Compares the wanted accounts with the target's, and decides which of them the task may change.
use std::collections::BTreeSet;

use super::{
    Account,
    catalog::{AccountCatalog, Definition},
    ledger::{AccountRecord, Claim},
    right::Right,
    selection::{WantedAccount, supported_right},
    settings::is_default,
    snapshot::AccountSnapshot,
};

/// One change to an account. A step never contains a hash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    CreateUser,
    CreateRole,
    Password,
    Setting(&'static str, String),
    Revoke(Right),
    Grant(Right),
    DefaultRoles(BTreeSet<Account>),
    Drop { is_role: bool },
}

impl Step {
    /// Returns the statement for the operator, with a placeholder instead of a password.
    pub(super) fn sql(&self, account: &Account, target: &AccountCatalog) -> String {
        let name = target.quote(account);
        match self {
            Self::CreateUser => format!("CREATE USER {name} IDENTIFIED BY '<password>'"),
            Self::CreateRole => format!("CREATE ROLE {name}"),
            Self::Password => format!("ALTER USER {name} IDENTIFIED BY '<password>'"),
            Self::Setting(setting, value) => format!("ALTER USER {name} {setting} {value}"),
            Self::Revoke(right) => right.revoke_sql(&name),
            Self::Grant(right) => right.grant_sql(&name),
            Self::DefaultRoles(roles) => {
                let roles: Vec<String> = roles.iter().map(|role| target.quote(role)).collect();
                let roles = if roles.is_empty() { "NONE".to_owned() } else { roles.join(", ") };
                format!("SET DEFAULT ROLE {roles} {} {name}", if target.is_mariadb { "FOR" } else { "TO" })
            }
            Self::Drop { is_role } => format!("DROP {} {name}", if *is_role { "ROLE" } else { "USER" }),
        }
    }

    /// Describes the difference that the step removes.
    pub(super) fn difference(&self) -> String {
        match self {
            Self::CreateUser | Self::CreateRole => "does not exist".to_owned(),
            Self::Password => "has another password".to_owned(),
            Self::Setting(setting, value) => format!("lacks {setting} {value}"),
            Self::Revoke(right) => format!("also has {}", right.label()),
            Self::Grant(right) => format!("lacks {}", right.label()),
            Self::DefaultRoles(_) => "has other default roles".to_owned(),
            Self::Drop { .. } => "was dropped on the source".to_owned(),
        }
    }

    pub(super) fn is_create(&self) -> bool {
        matches!(self, Self::CreateUser | Self::CreateRole)
    }
}

/// Why the password on the target may not be the source's, apart from a pending [`Step::Password`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PasswordState {
    Settled,
    /// The target cannot use the hash, and the operator has not set a password.
    Unset,
    /// The target cannot use the hash, and the source's password has changed since the target's was set.
    Outdated,
    /// The task may not set the password, and the hashes cannot be compared.
    Unknown,
}

impl PasswordState {
    pub(super) fn needs_operator(self) -> bool {
        matches!(self, Self::Unset | Self::Outdated)
    }
}

/// The differences of one account.
pub(super) struct AccountPlan {
    pub account: Account,
    /// The task has created or will create the account, and nobody can use it yet.
    pub is_held: bool,
    /// The changes that the task makes.
    pub steps: Vec<Step>,
    /// The changes that are left to the operator.
    pub manual_steps: Vec<Step>,
    pub password: PasswordState,
    /// The source's password has changed since the target's was set.
    pub is_password_outdated: bool,
    /// An account of the target whose clients would be rejected if this account were created locked.
    pub shadows: Option<Account>,
    /// The ledger's record, which must be stored before the steps run.
    pub record: Option<AccountRecord>,
}

/// Returns a plan for each wanted account, and for each copied account that the source no longer has.
pub(super) fn plan_accounts(snapshot: &AccountSnapshot) -> Vec<AccountPlan> {
    let mut accounts = snapshot.ledger.copied_from(&snapshot.source_id);
    accounts.extend(snapshot.wanted.keys().cloned());

    let target = &snapshot.target;
    // MariaDB grants every role to its creator. That does not put the role into use, so the task's account is left out.
    let unlocked = target
        .accounts
        .iter()
        .filter(|(account, user)| !user.is_role && !user.locked && **account != target.own);
    let in_use = target.with_roles(unlocked.map(|(account, _)| account));

    let plans = accounts.iter().map(|account| {
        let is_in_use = in_use.contains(account) || *account == target.own;
        Planner::new(snapshot, account, is_in_use).plan()
    });
    plans.collect()
}

struct Planner<'a> {
    snapshot: &'a AccountSnapshot,
    account: &'a Account,
    actual: Option<&'a Definition>,
    plan: AccountPlan,
}

impl<'a> Planner<'a> {
    fn new(snapshot: &'a AccountSnapshot, account: &'a Account, is_in_use: bool) -> Self {
        let actual = snapshot.target.accounts.get(account);
        let shadows = if actual.is_none() { shadowed_account(snapshot, account) } else { None };

        let record = match actual {
            None => shadows.is_none().then(AccountRecord::default),
            Some(actual) => {
                // A record that is not yet `created` counts only if the account still looks as the task creates it.
                let is_new = if actual.is_role {
                    snapshot.target.rights(account).is_empty()
                } else {
                    actual.locked && actual.credential.is_placeholder()
                };
                let record = snapshot.ledger.records.get(account).filter(|record| record.created || is_new);
                record.map(|record| AccountRecord { created: true, ..record.clone() })
            }
        };

        let is_held = record.is_some() && !is_in_use;
        let plan = AccountPlan {
            is_held,
            account: account.clone(),
            steps: Vec::new(),
            manual_steps: Vec::new(),
            password: PasswordState::Settled,
            is_password_outdated: false,
            shadows,
            record,
        };
        Self { snapshot, account, actual, plan }
    }

    fn plan(mut self) -> AccountPlan {
        let wanted = self.snapshot.wanted.get(self.account);
        self.update_claim(wanted);
        match (wanted, self.actual) {
            (Some(wanted), _) => self.compare(wanted),
            (None, None) => self.plan.record = None,
            (None, Some(actual)) if self.claims().len() == 1 => {
                self.add(self.plan.is_held, Step::Drop { is_role: actual.is_role })
            }
            (None, Some(_)) => self.revoke_copied_rights(&BTreeSet::new()),
        }

        // This source has dropped the account, and nothing remains to be revoked, so its claim is removed. The next of
        // the other sources that have the account then provides the password.
        if let Some(record) = &mut self.plan.record
            && wanted.is_none()
            && self.plan.steps.is_empty()
            && self.plan.manual_steps.is_empty()
        {
            record.claims.retain(|claim| claim.source != self.snapshot.source_id);
        }
        self.plan
    }

    fn add(&mut self, is_automatic: bool, step: Step) {
        if is_automatic { self.plan.steps.push(step) } else { self.plan.manual_steps.push(step) }
    }

    fn claims(&self) -> &[Claim] {
        self.plan.record.as_ref().map_or(&[], |record| &record.claims)
    }

    /// Claims the wanted rights. A right that is no longer wanted stays claimed until it has been revoked, unless
    /// another source claims it too.
    fn update_claim(&mut self, wanted: Option<&WantedAccount>) {
        let source = &self.snapshot.source_id;
        let held = self
            .snapshot
            .target
            .rights(self.account)
            .iter()
            .filter(|right| self.claimants(right) == [source]);
        let claim = Claim {
            source: source.clone(),
            unlock: wanted.is_some_and(|wanted| !wanted.definition.is_role && !wanted.definition.locked),
            rights: held
                .chain(wanted.into_iter().flat_map(|wanted| &wanted.rights))
                .map(Right::label)
                .collect(),
        };

        let Some(record) = &mut self.plan.record else { return };
        match record.claims.iter_mut().find(|claim| claim.source == *source) {
            Some(previous) => *previous = claim,
            None => record.claims.push(claim),
        }
    }

    /// Returns the sources from which a right was copied.
    fn claimants(&self, right: &Right) -> Vec<&String> {
        let label = right.label();
        self.claims()
            .iter()
            .filter(|claim| claim.rights.contains(&label))
            .map(|claim| &claim.source)
            .collect()
    }

    fn compare(&mut self, wanted: &WantedAccount) {
        let target = &self.snapshot.target;
        let definition = &wanted.definition;
        let is_first_source =
            self.claims().first().is_some_and(|claim| claim.source == self.snapshot.source_id);
        // Only the first source that has the account provides its password, its settings and its default roles.
        let follows = self.plan.is_held && is_first_source;

        if self.actual.is_none() {
            self.add(self.plan.is_held, if definition.is_role { Step::CreateRole } else { Step::CreateUser });
        }
        if !definition.is_role {
            self.compare_password(definition, is_first_source);
            for (name, value) in &definition.settings {
                let is_equal = match self.actual {
                    Some(actual) => actual.settings.get(name) == Some(value),
                    None => is_default(value),
                };
                if !is_equal {
                    self.add(follows, Step::Setting(name, value.clone()));
                }
            }
        }

        self.revoke_copied_rights(&wanted.rights);
        self.list_additional_rights(&wanted.rights);
        for right in wanted.rights.difference(target.rights(self.account)) {
            // A held account gets the same grants as on the source, even where a wider grant includes them.
            let needs_exact =
                self.plan.is_held && matches!(right, Right::Privilege { .. } | Right::Role { .. });
            if needs_exact || !target.has_right(self.account, right) {
                self.add(self.plan.is_held, Step::Grant(right.clone()));
            }
        }

        if !definition.is_role {
            self.compare_default_roles(definition, follows);
        }
    }

    fn compare_default_roles(&mut self, definition: &Definition, follows: bool) {
        let active = self.snapshot.target.login_roles(self.account);
        let lacks_role = definition.default_roles.iter().any(|role| !active.contains(role));
        // A default role that was not copied is the operator's, or stands for privileges that the source has directly.
        // Only a copied role therefore counts as a difference.
        let has_other_role = self.actual.is_some_and(|actual| {
            actual
                .default_roles
                .difference(&definition.default_roles)
                .any(|role| self.snapshot.wanted.contains_key(role))
        });
        // An account that was copied to MariaDB has kept only one of its default roles, so its original can have more.
        let may_have_more =
            !follows && self.snapshot.source.is_mariadb && !definition.default_roles.is_empty();

        if lacks_role || (has_other_role && !may_have_more) {
            self.add(follows, Step::DefaultRoles(definition.default_roles.clone()));
        }
    }

    fn compare_password(&mut self, wanted: &Definition, is_first_source: bool) {
        let target = &self.snapshot.target;
        let is_portable = wanted.credential.supported_by(&target.plugins, target.is_mariadb).is_some();
        self.plan.is_password_outdated = is_first_source && self.track_password_change(wanted);
        let follows = self.plan.is_held && is_first_source;

        match self.actual.map(|actual| &actual.credential) {
            // The operator has to create this account, and that CREATE USER includes the password, so no step is
            // needed.
            None if !self.plan.is_held => {}
            Some(actual) if *actual == wanted.credential => {}
            _ if is_portable && follows => self.add(true, Step::Password),
            // Nobody logs in with an account that is locked on the source, such as a definer, so its password does not
            // matter.
            _ if wanted.locked => {}
            Some(actual) if !actual.is_placeholder() => match actual.has_same_password(&wanted.credential) {
                Some(true) => {}
                Some(false) => self.add(false, Step::Password),
                None if self.plan.is_password_outdated => self.plan.password = PasswordState::Outdated,
                None if !is_portable && self.plan.record.is_some() => {}
                None => self.plan.password = PasswordState::Unknown,
            },
            _ => self.plan.password = PasswordState::Unset,
        }
    }

    /// Returns whether the source's password has changed since the target's password last did. If the target's password
    /// has changed, this also updates both times in the plan's record.
    fn track_password_change(&mut self, wanted: &Definition) -> bool {
        let actual = self.actual.filter(|actual| !actual.credential.is_placeholder());
        let (Some(record), Some(actual)) = (&mut self.plan.record, actual) else { return false };
        if record.target_password_changed != actual.password_changed {
            record.target_password_changed.clone_from(&actual.password_changed);
            record.source_password_changed.clone_from(&wanted.password_changed);
        }
        record.source_password_changed != wanted.password_changed
    }

    fn revoke_copied_rights(&mut self, wanted: &BTreeSet<Right>) {
        for right in self.snapshot.target.rights(self.account).iter().rev() {
            if !wanted.contains(right) && self.claimants(right) == [&self.snapshot.source_id] {
                self.add(self.plan.is_held, Step::Revoke(right.clone()));
            }
        }
    }

    /// Lists the rights on the migrated databases that the account has only on the target, and that were not copied.
    fn list_additional_rights(&mut self, wanted: &BTreeSet<Right>) {
        let AccountSnapshot { source, target, router, .. } = self.snapshot;
        for right in target.rights(self.account).iter().rev().filter(|right| !wanted.contains(right)) {
            let is_in_effect = || router.affects_migrated_database(right, target.rights(self.account));
            let is_relevant = match right {
                Right::Privilege { .. } => right.concerns_data() && is_in_effect(),
                Right::PartialRevoke { .. } => source.names.literal_names && is_in_effect(),
                Right::Role { role, .. } => self.snapshot.wanted.contains_key(role),
                Right::Dynamic { .. } | Right::Proxy { .. } => false,
            };
            if is_relevant
                && self.claimants(right).is_empty()
                && supported_right(right, source).is_some()
                && !wanted.iter().any(|held| held.includes(right, target.names))
            {
                self.add(false, Step::Revoke(right.clone()));
            }
        }
    }
}

/// Returns an unlocked user of the target whose clients would match `account` first, because its host is narrower.
fn shadowed_account(snapshot: &AccountSnapshot, account: &Account) -> Option<Account> {
    if snapshot.wanted.get(account)?.definition.is_role {
        return None;
    }

    let shadowed = snapshot.target.accounts.iter().find(|(other, user)| {
        (account.user == other.user || account.user.is_empty())
            && !(user.locked || user.is_role)
            && other.host != account.host
            && other.host_includes(account)
    });
    shadowed.map(|(other, _)| other.clone())
}
