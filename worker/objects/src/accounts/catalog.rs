//! Reads all accounts of a server from its grant tables.
//!
//! `SHOW GRANTS` and `SHOW CREATE USER` cannot be used: MySQL 5.7 does not quote user and column names in their
//! output, and no version of MySQL escapes certificate subjects.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::{TableName, quote_identifier};
use dm_worker_db::{
    catalog::list_columns, connection::BatchQuery, privileges::NameMatching, server::ServerInfo,
};
use mysql_async::{Conn, Error, Result};
use serde_json::Value;

use super::{
    Account,
    credential::{CACHING_SHA2, Credential, NATIVE},
    grant_row::{GrantRow, privilege_name},
    right::{Level, Right, database_privileges},
    settings::{Settings, read_settings},
};

/// The grant tables of all supported servers. No server has all of them, so a missing table is no error.
const GRANT_TABLES: [&str; 11] = [
    "user",
    "global_priv",
    "db",
    "tables_priv",
    "columns_priv",
    "procs_priv",
    "proxies_priv",
    "global_grants",
    "role_edges",
    "default_roles",
    "roles_mapping",
];

const SERVER_QUERIES: [(&str, &str); 4] = [
    ("session", "SELECT CURRENT_USER() AS `account`"),
    ("privileges", "SHOW PRIVILEGES"),
    ("plugins", "SHOW PLUGINS"),
    (
        "variables",
        "SHOW VARIABLES WHERE Variable_name IN ('mandatory_roles', \
         'activate_all_roles_on_login', 'activate_mandatory_roles')",
    ),
];

/// MariaDB's global privileges that have no column in `mysql.user`, by their bit in `access`.
const MARIADB_ACCESS_BITS: [(u32, &str); 10] = [
    (30, "SET USER"),
    (31, "FEDERATED ADMIN"),
    (32, "CONNECTION ADMIN"),
    (33, "READ_ONLY ADMIN"),
    (34, "REPLICATION SLAVE ADMIN"),
    (35, "REPLICATION MASTER ADMIN"),
    (36, "BINLOG ADMIN"),
    (37, "BINLOG REPLAY"),
    (38, "SLAVE MONITOR"),
    (39, "SHOW CREATE ROUTINE"),
];

/// The rows of each query whose table exists.
struct QueryResults {
    by_name: BTreeMap<&'static str, Vec<GrantRow>>,
}

impl QueryResults {
    async fn read(conn: &mut Conn) -> Result<Self> {
        let tables = GRANT_TABLES.map(|table| (table, format!("SELECT * FROM `mysql`.`{table}`")));
        let (names, statements): (Vec<_>, Vec<_>) =
            tables.into_iter().chain(SERVER_QUERIES.map(|(name, sql)| (name, sql.to_owned()))).unzip();
        let results = conn.query_batch(&statements).await?;

        let mut by_name = BTreeMap::new();
        for (name, rows) in names.into_iter().zip(results) {
            if let Some(rows) = rows {
                by_name.insert(name, rows.iter().map(GrantRow::new).collect());
            }
        }
        Ok(Self { by_name })
    }

    fn rows(&self, name: &str) -> impl Iterator<Item = &GrantRow> + use<'_> {
        self.by_name.get(name).into_iter().flatten()
    }

    fn variable(&self, name: &str) -> &str {
        self.rows("variables")
            .find(|row| row.text("variable_name") == name)
            .map_or("", |row| row.text("value"))
    }
}

/// A user or role, without its rights.
#[derive(Clone)]
pub(super) struct Definition {
    pub is_role: bool,
    pub locked: bool,
    pub credential: Credential,
    /// The time of the last password change, in the server's own format.
    pub password_changed: String,
    pub has_secondary_password: bool,
    pub settings: Settings,
    pub default_roles: BTreeSet<Account>,
}

/// The accounts of a server, and what the server supports.
pub(super) struct AccountCatalog {
    pub accounts: BTreeMap<Account, Definition>,
    /// The direct rights of each grantee. Rows can exist for a grantee that is not an account.
    rights: BTreeMap<Account, BTreeSet<Right>>,
    /// The connected account.
    pub own: Account,
    pub names: NameMatching,
    pub is_mariadb: bool,
    pub server: ServerInfo,
    pub has_roles: bool,
    /// The roles that every user has: `mandatory_roles`, or PUBLIC.
    pub mandatory_roles: BTreeSet<Account>,
    activates_all_roles: bool,
    activates_mandatory_roles: bool,
    pub privileges: BTreeSet<String>,
    /// The active plugins, in lower case.
    pub plugins: BTreeSet<String>,
}

impl AccountCatalog {
    /// Reads the catalog. Fails unless the account can read every grant table.
    pub(super) async fn read(conn: &mut Conn) -> Result<Self> {
        let results = QueryResults::read(conn).await?;
        let mut catalog = Self::without_accounts(&results, ServerInfo::read(conn).await?)?;

        // MariaDB keeps most properties of an account in a JSON document.
        let mut documents = BTreeMap::new();
        for row in results.rows("global_priv") {
            documents.insert(row.account(), row.json("priv")?);
        }
        for row in results.rows("user") {
            catalog.add_account(row, documents.get(&row.account()).unwrap_or(&Value::Null))?;
        }

        catalog.add_privileges(&results);
        catalog.add_roles(&results);
        Ok(catalog)
    }

    fn without_accounts(results: &QueryResults, server: ServerInfo) -> Result<Self> {
        let (Some(session), Some(_)) = (results.rows("session").next(), results.rows("user").next()) else {
            return Err(Error::Other("the table mysql.user is missing or empty".into()));
        };

        let is_mariadb = server.is_mariadb();
        let active = results.rows("plugins").filter(|row| row.text("status") == "ACTIVE");
        let mut plugins: BTreeSet<String> = active.map(|row| row.text("name").to_lowercase()).collect();
        if server.is_tidb() && !plugins.contains(NATIVE) && !plugins.contains(CACHING_SHA2) {
            // TiDB does not list its built-in authentication methods.
            plugins.extend([NATIVE, CACHING_SHA2, "auth_socket"].map(str::to_owned));
        }

        let privileges = results.rows("privileges").map(|row| row.text("privilege").to_uppercase());
        Ok(Self {
            accounts: BTreeMap::new(),
            rights: BTreeMap::new(),
            own: Account::parse(session.text("account")),
            names: server.name_matching(),
            is_mariadb,
            server,
            has_roles: is_mariadb || results.by_name.contains_key("role_edges"),
            mandatory_roles: if is_mariadb {
                BTreeSet::from([public_role()])
            } else {
                parse_role_list(results.variable("mandatory_roles"))
            },
            activates_all_roles: results.variable("activate_all_roles_on_login") == "ON",
            activates_mandatory_roles: is_mariadb || results.variable("activate_mandatory_roles") == "ON",
            // MariaDB accepts this name, but lists it as BINLOG MONITOR.
            privileges: privileges.chain(["REPLICATION CLIENT".to_owned()]).collect(),
            plugins,
        })
    }

    fn add_account(&mut self, row: &GrantRow, document: &Value) -> Result<()> {
        let attributes = row.json("user_attributes")?;
        let credential = Credential::read(row, &attributes, document);
        let locked = row.flag("account_locked") || document["account_locked"] == true;
        let default_role = row.get("default_role").filter(|role| !role.is_empty());
        let is_role = if self.is_mariadb {
            row.flag("is_role")
        } else {
            // MySQL has no flag for roles. CREATE ROLE creates an account with these properties.
            self.has_roles && locked && credential.expired && credential.is_empty()
        };

        let definition = Definition {
            is_role,
            locked,
            credential,
            password_changed: row
                .get("password_last_changed")
                .map_or_else(|| document["password_last_changed"].to_string(), str::to_owned),
            has_secondary_password: !attributes["additional_password"].is_null(),
            settings: read_settings(row, &attributes, document),
            default_roles: default_role.map(|role| Account::new(role, "")).into_iter().collect(),
        };
        self.accounts.insert(row.account(), definition);

        let access = document["access"].as_u64().unwrap_or(0);
        let bits = MARIADB_ACCESS_BITS
            .iter()
            .filter(|(bit, name)| access & (1 << bit) != 0 && self.privileges.contains(*name));
        let global = bits.map(|(_, name)| (*name).to_owned()).chain(row.flagged_privileges()).collect();
        self.add_level(row, &Level::Global, global);

        for restriction in attributes["Restrictions"].as_array().into_iter().flatten() {
            for name in restriction["Privileges"].as_array().into_iter().flatten().filter_map(Value::as_str) {
                let database = restriction["Database"].as_str().unwrap_or_default().to_owned();
                self.add(row.account(), Right::PartialRevoke { database, name: privilege_name(name) });
            }
        }
        Ok(())
    }

    fn add_privileges(&mut self, results: &QueryResults) {
        let folds = self.names.folds_names;
        let fold = |name: &str| if folds { name.to_lowercase() } else { name.to_owned() };
        let table = |row: &GrantRow| TableName::new(fold(row.text("db")), fold(row.text("table_name")));

        for row in results.rows("db") {
            self.add_level(row, &Level::Database(fold(row.text("db"))), row.flagged_privileges());
        }
        for row in results.rows("tables_priv") {
            self.add_level(row, &Level::Table(table(row)), row.listed_privileges("table_priv"));
        }
        for row in results.rows("columns_priv") {
            let level = Level::Column(table(row), row.text("column_name").to_lowercase());
            self.add_level(row, &level, row.listed_privileges("column_priv"));
        }
        for row in results.rows("procs_priv") {
            let routine = TableName::new(fold(row.text("db")), row.text("routine_name").to_lowercase());
            let level = Level::Routine(routine, row.text("routine_type").to_owned());
            self.add_level(row, &level, row.listed_privileges("proc_priv"));
        }
        for row in results.rows("global_grants") {
            let name = row.text("priv").to_uppercase();
            self.add(row.account(), Right::Dynamic { name, grantable: row.flag("with_grant_option") });
        }
        for row in results.rows("proxies_priv") {
            let account = row.prefixed_account("proxied_");
            self.add(row.account(), Right::Proxy { account, grantable: row.flag("with_grant") });
        }
    }

    fn add_roles(&mut self, results: &QueryResults) {
        for row in results.rows("role_edges") {
            let role = row.prefixed_account("from_");
            self.add(
                row.prefixed_account("to_"),
                Right::Role { role, grantable: row.flag("with_admin_option") },
            );
        }
        for row in results.rows("roles_mapping") {
            let role = Account::new(row.text("role"), "");
            self.add(row.account(), Right::Role { role, grantable: row.flag("admin_option") });
        }
        for row in results.rows("default_roles") {
            if let Some(definition) = self.accounts.get_mut(&row.account()) {
                definition.default_roles.insert(row.prefixed_account("default_role_"));
            }
        }
        self.mandatory_roles.retain(|role| self.accounts.contains_key(role));
    }

    fn add_level(&mut self, row: &GrantRow, level: &Level, privileges: Vec<String>) {
        let rights = privileges.into_iter().map(|name| Right::privilege(level.clone(), name));
        self.rights.entry(row.account()).or_default().extend(rights);
    }

    fn add(&mut self, grantee: Account, right: Right) {
        self.rights.entry(grantee).or_default().insert(right);
    }

    /// Returns the rights that are granted directly.
    pub(super) fn rights(&self, grantee: &Account) -> &BTreeSet<Right> {
        static NONE: BTreeSet<Right> = BTreeSet::new();
        self.rights.get(grantee).unwrap_or(&NONE)
    }

    /// Returns whether a grantee's global privilege is revoked on a database.
    pub(super) fn is_revoked(&self, grantee: &Account, privilege: &str, schema: &str) -> bool {
        let database = if self.names.folds_names { schema.to_lowercase() } else { schema.to_owned() };
        self.rights(grantee).contains(&Right::PartialRevoke { database, name: privilege.to_owned() })
    }

    /// Returns the roles that are granted directly, and for a user also the mandatory roles.
    pub(super) fn roles(&self, account: &Account) -> BTreeSet<&Account> {
        let is_user = self.accounts.get(account).is_some_and(|definition| !definition.is_role);
        let granted = self.rights(account).iter().filter_map(|right| match right {
            Right::Role { role, .. } => Some(role),
            _ => None,
        });
        granted.chain(self.mandatory_roles.iter().filter(|role| is_user && *role != account)).collect()
    }

    /// Returns those of [`Self::roles`] that are active after a login.
    pub(super) fn login_roles(&self, account: &Account) -> BTreeSet<&Account> {
        let mut roles = self.roles(account);
        roles.retain(|role| {
            self.activates_all_roles
                || (self.activates_mandatory_roles && self.mandatory_roles.contains(role))
                || self.accounts.get(account).is_some_and(|user| user.default_roles.contains(role))
        });
        roles
    }

    /// Returns `accounts` and all roles that they have, directly or through other roles.
    pub(super) fn with_roles<'a>(
        &'a self,
        accounts: impl IntoIterator<Item = &'a Account>,
    ) -> BTreeSet<&'a Account> {
        let mut found = BTreeSet::new();
        let mut pending = Vec::from_iter(accounts);
        while let Some(account) = pending.pop() {
            if found.insert(account) {
                pending.extend(self.roles(account));
            }
        }
        found
    }

    /// Returns whether the account has a right after a login, possibly through a role or at a wider level.
    pub(super) fn has_right(&self, account: &Account, right: &Right) -> bool {
        let is_overridden = |grantee: &Account, held: &Right| match (held, right) {
            (Right::Privilege { level: Level::Global, name }, Right::Privilege { level, .. }) => {
                self.is_revoked(grantee, name, &level.object().schema)
            }
            (Right::Privilege { level: Level::Database(_), name }, Right::Privilege { level, .. }) => {
                !database_privileges(self.rights(grantee), &level.object().schema, self.names).contains(name)
            }
            // A partial revoke grants nothing, and a role's partial revoke does not limit the account's own privilege,
            // so it is ignored.
            _ => matches!(held, Right::PartialRevoke { .. }),
        };

        self.rights(account).contains(right)
            || matches!(right, Right::Role { role, grantable: false } if self.mandatory_roles.contains(role))
            || self.with_roles(self.login_roles(account)).into_iter().chain([account]).any(|grantee| {
                self.rights(grantee)
                    .iter()
                    .any(|held| held.includes(right, self.names) && !is_overridden(grantee, held))
            })
    }

    /// Returns the other grantees whose privileges below the global level may apply to this user's sessions. Servers
    /// match those privileges by the client's host, and an empty user name in them matches every user.
    pub(super) fn namesakes<'a>(&'a self, account: &'a Account) -> impl Iterator<Item = &'a Account> {
        let named = |user: &'a str| {
            self.rights
                .range(Account::new(user, "")..)
                .map(|(grantee, _)| grantee)
                .take_while(move |grantee| grantee.user == user)
        };
        named("")
            .chain(named(&account.user))
            .filter(move |other| *other != account && !self.is_mariadb_role(other))
    }

    pub(super) fn is_system(&self, account: &Account) -> bool {
        account.is_system(&self.server)
    }

    /// Returns false for TiDB before 8.5.6, which stores column privileges but ignores them.
    pub(super) fn enforces_column_privileges(&self) -> bool {
        let release = self.server.version.rsplit("TiDB-v").next().unwrap_or_default();
        !self.server.is_tidb()
            || release.split(['.', '-']).map_while(|part| part.parse::<u32>().ok()).ge([8, 5, 6])
    }

    /// Forgets the privileges on dropped columns, which servers keep but cannot grant again.
    pub(super) async fn forget_dropped_columns(&mut self, conn: &mut Conn) -> Result<()> {
        let column_of = |right: &Right| match right {
            Right::Privilege { level: Level::Column(table, name), .. } => Some((table.clone(), name.clone())),
            _ => None,
        };
        // Only SELECT on the whole table shows all of its columns. Without it, a hidden column would look dropped, so
        // those tables are skipped.
        let mut dropped = BTreeSet::from_iter(self.rights.values().flatten().filter_map(column_of));
        dropped.retain(|(table, _)| self.server.grants.has_on_table(table, &["SELECT"]));
        if dropped.is_empty() {
            return Ok(());
        }

        let schemas = dropped.iter().map(|(table, _)| table.schema.clone()).collect();
        let fold = |name: String| if self.names.folds_names { name.to_lowercase() } else { name };
        for (table, name) in list_columns(conn, &schemas, "TRUE").await? {
            dropped.remove(&(TableName::new(fold(table.schema), fold(table.table)), name.to_lowercase()));
        }

        for rights in self.rights.values_mut() {
            rights.retain(|right| column_of(right).is_none_or(|column| !dropped.contains(&column)));
        }
        Ok(())
    }

    pub(super) fn is_mariadb_role(&self, account: &Account) -> bool {
        self.is_mariadb && self.accounts.get(account).is_some_and(|definition| definition.is_role)
    }

    /// Returns a name for SQL. MariaDB would read a role with an empty host as the user `role@%`.
    pub(super) fn quote(&self, account: &Account) -> String {
        if self.is_mariadb && account.host.is_empty() {
            quote_identifier(&account.user)
        } else {
            account.quoted()
        }
    }
}

/// Returns the role that every user of MariaDB has.
pub(super) fn public_role() -> Account {
    Account::new("PUBLIC", "")
}

/// Parses the value of `mandatory_roles`, in which quotes and hosts are optional.
fn parse_role_list(list: &str) -> BTreeSet<Account> {
    let mut roles = BTreeSet::new();
    let mut user = None;
    let mut text = String::new();
    let mut quote = None;

    let mut chars = list.chars().chain([',']).peekable();
    while let Some(c) = chars.next() {
        match (quote, c) {
            // A doubled quote stands for one quote, and does not end the name.
            (Some(open), _) if c == open && chars.next_if_eq(&open).is_none() => quote = None,
            (None, '`' | '\'' | '"') => quote = Some(c),
            (None, '@') => user = Some(std::mem::take(&mut text)),
            (None, ',') => {
                let last_part = std::mem::take(&mut text);
                if let Some(user) = user.take() {
                    roles.insert(Account::new(user, last_part.to_lowercase()));
                } else if !last_part.is_empty() {
                    roles.insert(Account::new(last_part, "%"));
                }
            }
            (None, _) if c.is_whitespace() => {}
            _ => text.push(c),
        }
    }
    roles
}
