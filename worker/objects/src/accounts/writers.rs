//! Finds the users that can change a set of tables. In case of doubt, a user counts as a writer.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::TableName;
use futures::future::BoxFuture;
use mysql_async::{Conn, Result};

use super::{
    Account,
    catalog::AccountCatalog,
    entry_points::EntryPoints,
    right::{Level, Right, WRITE_PRIVILEGES},
    settings::{TLS, is_default},
};

/// The global privileges with which an account can apply binlog events, choose any definer or take any role.
const BYPASS_PRIVILEGES: [&str; 7] =
    ["SUPER", "BINLOG_ADMIN", "BINLOG REPLAY", "SET_USER_ID", "SET_ANY_DEFINER", "SET USER", "ROLE_ADMIN"];

/// A user of a server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Login {
    pub account: Account,
    pub locked: bool,
    /// The user may be able to change one of the tables, directly or through another account's privileges.
    pub can_write: bool,
    /// The user can write through privileges on databases or their objects, and not only through a privilege such as
    /// SUPER.
    pub has_write_grant: bool,
    /// The user has any privilege on one of the databases or on its objects.
    pub has_access: bool,
    /// The user has a write privilege on all databases.
    pub writes_globally: bool,
    /// The databases and tables that stay on the server, and on which the user has privileges too.
    pub other_uses: BTreeSet<TableName>,
    /// The user has any privilege on data that stays on the server, even if only through its grant on a migrated
    /// database.
    pub reaches_staying: bool,
    /// The text after REQUIRE, if the user needs TLS.
    pub tls: Option<String>,
    /// The user belongs to the server or to its provider.
    pub is_system: bool,
    /// The user or one of its roles has SYSTEM_USER, which is then needed to lock it or to kill its connections.
    pub has_system_user: bool,
}

/// Lists all users of a server. MySQL's roles are locked users; MariaDB's roles are not listed. An entry of `tables`
/// without a table name stands for every table of a database. `staying` has the databases that are not migrated, and the
/// tables that are excluded from migrated databases.
///
/// Fails with the server's error unless the account has SELECT on `mysql.*`. The caller must apply a timeout.
pub fn read_logins<'a>(
    conn: &'a mut Conn,
    tables: &'a [TableName],
    staying: &'a [TableName],
) -> BoxFuture<'a, Result<Vec<Login>>> {
    Box::pin(async move {
        let catalog = Box::pin(AccountCatalog::read(conn)).await?;
        let analysis = Box::pin(WriteAnalysis::read(conn, &catalog, tables)).await?;
        let writers = analysis.writers(&BYPASS_PRIVILEGES);
        let granted = analysis.writers(&[]);

        let users = catalog.accounts.iter().filter(|(account, _)| !catalog.is_mariadb_role(account));
        let logins = users.map(|(account, definition)| {
            let rights =
                catalog.with_roles([account]).into_iter().flat_map(|grantee| catalog.rights(grantee));
            let global = Vec::from_iter(rights.filter_map(Right::global_name));
            Login {
                account: account.clone(),
                locked: definition.locked,
                can_write: writers.contains(account),
                is_system: catalog.is_system(account),
                has_system_user: global.contains(&"SYSTEM_USER"),
                has_access: analysis.has_access(account, analysis.databases.iter()),
                reaches_staying: analysis.has_access(account, staying.iter()),
                has_write_grant: granted.contains(account),
                writes_globally: global.iter().any(|name| WRITE_PRIVILEGES.contains(name)),
                other_uses: analysis.other_uses(account, staying),
                tls: definition.settings.get(TLS).filter(|value| !is_default(value)).cloned(),
            }
        });
        Ok(logins.collect())
    })
}

/// Returns the users and roles that can change one of `tables`.
pub(super) async fn find_writers(
    conn: &mut Conn,
    catalog: &AccountCatalog,
    tables: &[TableName],
) -> Result<BTreeSet<Account>> {
    Ok(WriteAnalysis::read(conn, catalog, tables).await?.writers(&BYPASS_PRIVILEGES))
}

struct WriteAnalysis<'a> {
    catalog: &'a AccountCatalog,
    entry_points: EntryPoints,
    tables: &'a [TableName],
    databases: BTreeSet<TableName>,
}

impl<'c> WriteAnalysis<'c> {
    async fn read(conn: &mut Conn, catalog: &'c AccountCatalog, tables: &'c [TableName]) -> Result<Self> {
        let entry_points = EntryPoints::read(conn, &catalog.server).await?;
        let databases = tables.iter().map(|table| TableName::schema_only(&table.schema)).collect();
        Ok(Self { catalog, entry_points, tables, databases })
    }

    fn has_access<'o>(
        &self,
        account: &Account,
        objects: impl Iterator<Item = &'o TableName> + Clone,
    ) -> bool {
        let catalog = self.catalog;
        let rights = catalog.with_roles([account]).into_iter().flat_map(|grantee| catalog.rights(grantee));
        rights.filter(|right| right.concerns_data()).any(|right| match right {
            Right::Privilege { level, .. } => objects.clone().any(|name| level.overlaps(name, catalog.names)),
            _ => false,
        })
    }

    /// Returns those of `staying` on which an account has privileges, and the databases in its grants that may exist
    /// without being visible. Mandatory roles are skipped, because a privilege that every user has says nothing about
    /// this account.
    fn other_uses(&self, account: &Account, staying: &[TableName]) -> BTreeSet<TableName> {
        let catalog = self.catalog;
        let grantees = catalog
            .with_roles([account])
            .into_iter()
            .filter(|grantee| !catalog.mandatory_roles.contains(grantee));
        let rights =
            grantees.flat_map(|grantee| catalog.rights(grantee)).filter(|right| right.concerns_data());
        let levels = rights.filter_map(|right| match right {
            Right::Privilege { level, .. } => Some(level),
            _ => None,
        });

        let mut uses = BTreeSet::new();
        for level in BTreeSet::from_iter(levels) {
            let named = level.object();
            let overlaps = |object: &TableName| level.overlaps(object, catalog.names);
            // The application's grant on its own database also covers the excluded tables. That is no sign of another
            // use, so an excluded table counts only if a grant names it.
            uses.extend(
                staying
                    .iter()
                    .filter(|object| (object.is_schema() || !named.is_schema()) && overlaps(object))
                    .cloned(),
            );
            if !self.databases.iter().any(overlaps)
                && !catalog.server.grants.has_on_schema(&named.schema, &["SELECT"])
            {
                uses.insert(TableName::schema_only(named.schema));
            }
        }
        uses
    }

    /// Starts with the direct writers, and adds every account that can act as a writer. The holders of the
    /// global privileges `bypasses` count as direct writers.
    fn writers(&self, bypasses: &[&str]) -> BTreeSet<Account> {
        let mut pending = Vec::new();
        // For each account, the accounts that can use its privileges.
        let mut usable_by: BTreeMap<&Account, BTreeSet<&Account>> = BTreeMap::new();
        for account in self.catalog.accounts.keys() {
            let shared = self.catalog.namesakes(account).flat_map(|other| self.catalog.rights(other));
            let shared =
                shared.filter(|right| right.global_name().is_none() && !matches!(right, Right::Role { .. }));
            let rights: Vec<&Right> = shared.chain(self.catalog.rights(account)).collect();

            let is_bypass = |right: &Right| right.global_name().is_some_and(|name| bypasses.contains(&name));
            if rights.iter().any(|right| is_bypass(right) || self.allows_write(account, right)) {
                pending.push(account);
                continue;
            }

            for other in
                rights.into_iter().flat_map(|right| self.acts_as(right)).chain(self.catalog.roles(account))
            {
                usable_by.entry(other).or_default().insert(account);
            }
        }

        // An unknown account is a hidden definer, or a PROXY grant that applies to every user. Its privileges cannot be
        // checked, so it counts as a writer.
        pending.extend(
            usable_by
                .keys()
                .filter(|other| other.user.is_empty() || !self.catalog.accounts.contains_key(other)),
        );

        let mut writers = BTreeSet::new();
        while let Some(account) = pending.pop() {
            writers.insert(account.clone());
            pending.extend(usable_by.remove(account).unwrap_or_default());
        }
        writers
    }

    fn allows_write(&self, account: &Account, right: &Right) -> bool {
        let Right::Privilege { level, name } = right else { return false };
        let overlaps = |object: &TableName| level.overlaps(object, self.catalog.names);
        let is_direct = WRITE_PRIVILEGES.contains(&name.as_str())
            && match level {
                Level::Global => self
                    .databases
                    .iter()
                    .any(|database| !self.catalog.is_revoked(account, name, &database.schema)),
                Level::Database(_) => self.databases.iter().any(overlaps),
                _ => self.tables.iter().any(overlaps),
            };
        is_direct || self.entry_points.may_be_hidden(level, name)
    }

    /// Returns the accounts whose privileges the holder of `right` can use.
    fn acts_as<'a>(&'a self, right: &'a Right) -> Vec<&'a Account> {
        match right {
            Right::Privilege { level, name } => self.entry_points.definers(level, name),
            Right::Proxy { account, .. } => vec![account],
            _ => Vec::new(),
        }
    }
}
