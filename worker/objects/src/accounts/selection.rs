//! Selects the accounts to copy, and translates them into what the target supports.
use std::collections::{BTreeMap, BTreeSet};

use dm_worker_db::failure::Failure;

use super::{
    Account,
    catalog::{AccountCatalog, Definition, public_role},
    right::{Level, Right},
    routing::GrantRouter,
    settings::is_default,
};

/// Global privileges that have different names on different servers.
const SYNONYMS: [&[&str]; 4] = [
    &["SET_ANY_DEFINER", "SET_USER_ID", "SET USER"],
    &["CONNECTION_ADMIN", "CONNECTION ADMIN"],
    &["BINLOG_ADMIN", "BINLOG ADMIN"],
    &["REPLICATION_SLAVE_ADMIN", "REPLICATION SLAVE ADMIN"],
];

/// An account as the target should have it.
pub(super) struct WantedAccount {
    pub definition: Definition,
    pub rights: BTreeSet<Right>,
    /// Descriptions of what the target cannot express.
    pub unsupported: BTreeSet<String>,
}

/// The accounts of both servers, and the routed privileges of each source account.
pub(super) struct AccountSelector<'a> {
    source: &'a AccountCatalog,
    target: &'a AccountCatalog,
    router: &'a GrantRouter,
    routed: BTreeMap<&'a Account, BTreeSet<Right>>,
}

impl<'a> AccountSelector<'a> {
    pub(super) fn new(
        source: &'a AccountCatalog,
        target: &'a AccountCatalog,
        router: &'a GrantRouter,
    ) -> Result<Self, Failure> {
        let mut routed = BTreeMap::new();
        for account in source.accounts.keys() {
            routed.insert(account, router.route_rights(source, account)?);
        }
        Ok(Self { source, target, router, routed })
    }

    /// Returns the accounts to copy, by their names on the target. An account in `copied` stays selected for as long
    /// as the source has it. After a switch, global privileges alone select no account. An account with only those
    /// belongs to the server itself, and the next switch would give it all databases of the other server.
    pub(super) fn select(
        &self,
        definers: &BTreeSet<Account>,
        copied: &BTreeSet<Account>,
        is_after_switch: bool,
    ) -> BTreeMap<Account, WantedAccount> {
        let roots = self.source.accounts.keys().filter(|account| {
            let is_definer = definers.iter().any(|definer| {
                definer.user == account.user && definer.host.eq_ignore_ascii_case(&account.host)
            });
            let is_copied = self.target_name(account).is_some_and(|name| copied.contains(&name));
            let is_local = **account == self.source.own
                || **account == self.target.own
                || account.is_default_administrator();
            let is_needed = if is_local {
                is_definer && !self.target.accounts.contains_key(account)
            } else {
                is_definer || self.has_access(account, is_after_switch || self.is_monitor_of_both(account))
            };
            !self.is_system(account) && (is_copied || is_needed)
        });
        let roots = Vec::from_iter(roots);

        // An account with a narrower host may exist only to keep that host from logging in as the wider account, so it
        // is copied together with the wider account.
        let narrower = self.source.accounts.keys().filter(|account| {
            let narrows = |root: &&Account| {
                root.user == account.user && !self.source.is_mariadb_role(root) && root.host_includes(account)
            };
            !account.is_default_administrator()
                && !self.source.is_mariadb_role(account)
                && roots.iter().any(narrows)
        });

        let mut selected = self.source.with_roles(narrower.chain(roots.iter().copied()));
        selected.retain(|account| !self.is_system(account));

        let mut wanted = BTreeMap::new();
        for account in &selected {
            if let Some(name) = self.target_name(account)
                && let Some(definition) = self.source.accounts.get(account)
            {
                wanted.insert(name, self.translate(account, definition, &selected));
            }
        }
        wanted
    }

    fn is_system(&self, account: &Account) -> bool {
        self.source.is_system(account) || self.target.is_system(account)
    }

    /// Returns whether an account that cannot write globally exists on both servers. Unless a grant names a migrated
    /// database, it serves backups or monitoring, and each server has its own.
    fn is_monitor_of_both(&self, account: &Account) -> bool {
        let writes = |name: &&str| self.source.has_right(account, &Right::privilege(Level::Global, *name));
        self.target.accounts.contains_key(account) && !["INSERT", "UPDATE", "DELETE"].iter().any(writes)
    }

    fn routed_rights(&self, account: &Account) -> Vec<&Right> {
        self.routed.get(account).into_iter().flatten().collect()
    }

    /// Returns whether an account has any privilege on a migrated database. With `by_name_only`, global privileges do
    /// not count.
    fn has_access(&self, account: &Account, by_name_only: bool) -> bool {
        let proxied = self.source.rights(account).iter().filter_map(|right| match right {
            Right::Proxy { account, .. } => Some(account),
            _ => None,
        });
        let grantees = self.source.with_roles(proxied.chain([account]));
        let shared = self.source.namesakes(account).flat_map(|other| self.routed_rights(other));
        let own = grantees.into_iter().flat_map(|grantee| self.routed_rights(grantee));
        let own = own.filter(|right| !by_name_only || right.global_name().is_none());
        own.chain(shared.filter(|right| right.global_name().is_none())).any(Right::concerns_data)
    }

    /// Returns the name of an account on the target, or `None` if the account cannot be copied under any name.
    fn target_name(&self, account: &Account) -> Option<Account> {
        if self.source.accounts.get(account)?.is_role {
            return self.role_name(account);
        }

        // An empty host matches every client, but on MariaDB it would name a role. It becomes `%`, unless the source
        // has that account too.
        if self.target.is_mariadb && account.host.is_empty() {
            let name = Account::new(&account.user, "%");
            return if self.source.accounts.contains_key(&name) { None } else { Some(name) };
        }
        Some(account.clone())
    }

    /// Returns the name under which a role is granted on the target, or `None` if its members get its privileges
    /// directly. A grant to PUBLIC would change the target's other accounts.
    fn role_name(&self, role: &Account) -> Option<Account> {
        let is_role = self.source.accounts.get(role)?.is_role;
        let name = match (self.source.is_mariadb, self.target.is_mariadb) {
            (true, false) => Account::new(&role.user, "%"),
            (false, true) if is_role && role.host == "%" => Account::new(&role.user, ""),
            (false, true) => return None,
            _ => role.clone(),
        };

        let is_available = match self.target.accounts.get(&name) {
            Some(existing) => existing.is_role == is_role,
            None => !self.is_system(role) && (name == *role || !self.source.accounts.contains_key(&name)),
        };
        let is_public = *role == public_role() || name == public_role();
        if self.target.has_roles && is_available && !is_public { Some(name) } else { None }
    }

    fn translate(
        &self,
        account: &Account,
        definition: &Definition,
        selected: &BTreeSet<&Account>,
    ) -> WantedAccount {
        let definition = Definition { default_roles: BTreeSet::new(), ..definition.clone() };
        let mut wanted = WantedAccount { definition, rights: BTreeSet::new(), unsupported: BTreeSet::new() };

        let mut grantees = self.source.with_roles(self.add_roles(account, &mut wanted));
        grantees.insert(account);
        for grantee in &grantees {
            for right in
                self.routed_rights(grantee).into_iter().filter(|right| !self.is_lifted(right, &grantees))
            {
                self.add_right(right, &mut wanted);
            }
            let narrowed = self.router.narrowed_privileges(self.source.rights(grantee));
            wanted.unsupported.extend(narrowed.iter().map(|name| {
                format!("{name} ON *.* with a partial revoke (granted on the migrated databases instead)")
            }));
        }

        for right in self.source.rights(account) {
            match right {
                Right::Proxy { account, .. } if account.user.is_empty() || selected.contains(account) => {
                    self.add_right(right, &mut wanted);
                }
                Right::Privilege { level: level @ Level::Database(pattern), .. }
                    if pattern.contains('%')
                        && self.target.names.literal_names
                        && !self.source.names.literal_names =>
                {
                    wanted.unsupported.insert(format!(
                        "the pattern {} (granted on the migrated databases instead)",
                        level.sql()
                    ));
                }
                _ => {}
            }
        }

        self.translate_settings(&mut wanted);
        wanted
    }

    /// Returns whether `right` is a partial revoke of a privilege that one of `grantees` has without that limit.
    fn is_lifted(&self, right: &Right, grantees: &BTreeSet<&Account>) -> bool {
        let Right::PartialRevoke { database, name } = right else { return false };
        grantees.iter().filter_map(|grantee| self.routed.get(grantee)).any(|rights| {
            rights.contains(&Right::privilege(Level::Database(database.clone()), name))
                || (rights.contains(&Right::privilege(Level::Global, name)) && !rights.contains(right))
        })
    }

    /// Adds the account's roles and default roles. Returns the roles whose privileges must be granted directly.
    fn add_roles(&self, account: &Account, wanted: &mut WantedAccount) -> Vec<&'a Account> {
        let login_roles = self.source.login_roles(account);
        let mut inlined = Vec::new();
        for role in self.source.roles(account) {
            let Some(name) = self.role_name(role) else {
                inlined.push(role);
                continue;
            };

            let grantable =
                self.source.rights(account).contains(&Right::Role { role: role.clone(), grantable: true });
            wanted.rights.insert(Right::Role { role: name.clone(), grantable });
            if login_roles.contains(role) && !wanted.definition.is_role {
                // MariaDB has only one default role, so the privileges of further ones are granted directly.
                if self.target.is_mariadb && !wanted.definition.default_roles.is_empty() {
                    inlined.push(role);
                } else {
                    wanted.definition.default_roles.insert(name);
                }
            }
        }
        inlined
    }

    fn add_right(&self, right: &Right, wanted: &mut WantedAccount) {
        match supported_right(right, self.target) {
            Some(right) => {
                wanted.rights.insert(right);
            }
            // MariaDB's ALL includes this privilege, and other servers have no tables that need it, so its loss is not
            // reported.
            None if matches!(right, Right::Privilege { name, .. } if name == "DELETE HISTORY") => {}
            None => {
                wanted.unsupported.insert(right.label());
            }
        }
    }

    fn translate_settings(&self, wanted: &mut WantedAccount) {
        let WantedAccount { definition, unsupported, .. } = wanted;
        definition.settings.retain(|name, value| {
            let is_supported =
                self.target.accounts.values().next().is_some_and(|any| any.settings.contains_key(name));
            if !is_supported && !is_default(value) {
                unsupported.insert(format!("{name} {value}"));
            }
            is_supported
        });

        let usable = definition.credential.supported_by(&self.target.plugins, self.target.is_mariadb);
        if let Some(usable) = usable.filter(|usable| *usable != definition.credential) {
            unsupported.insert(format!("authentication other than by {}", usable.plugins()));
            definition.credential = usable;
        }
    }
}

/// Returns a right as `server` names it, or `None` if the server does not have it.
pub(super) fn supported_right(right: &Right, server: &AccountCatalog) -> Option<Right> {
    let name = match right {
        Right::Privilege { level: Level::Routine(..), .. } | Right::Proxy { .. }
            if server.server.is_tidb() =>
        {
            return None;
        }
        Right::Privilege { level: Level::Column(..), .. } if !server.enforces_column_privileges() => {
            return None;
        }
        // Drivers for older servers read `mysql.proc` to find the parameters of routines, so accounts can have a grant
        // on it. MySQL 8.0 has removed the table, so that grant is not supported there.
        Right::Privilege { level: Level::Table(table), .. }
            if table.schema == "mysql" && table.table == "proc" && server.has_roles && !server.is_mariadb =>
        {
            return None;
        }
        Right::Privilege { name, .. } | Right::Dynamic { name, .. } if !server.privileges.contains(name) => {
            name
        }
        _ => return Some(right.clone()),
    };

    let synonyms = SYNONYMS.iter().find(|names| names.contains(&name.as_str()))?;
    let name = (*synonyms.iter().find(|name| server.privileges.contains(**name))?).to_owned();
    if server.is_mariadb {
        Some(Right::privilege(Level::Global, name))
    } else {
        Some(Right::Dynamic { name, grantable: matches!(right, Right::Dynamic { grantable: true, .. }) })
    }
}
