//! Names of accounts.
use std::fmt;

use dm_schema::quote_identifier;
use dm_worker_db::{
    privileges::NameMatching,
    server::{Provider, ServerInfo},
};
use serde::{Deserialize, Serialize};

/// The users and roles of the server itself, of RDS and Aurora, of Cloud SQL and of Azure.
const SYSTEM_USERS: &str = "mysql.sys mysql.session mysql.infoschema mariadb.sys mysqlxsys \
    rdsadmin rdsrepladmin rdsrepladmin_priv_checks_user rdsproxyadmin rdswriteforwarduser rdsgrprepladmin \
    rds_superuser_role AWS_BEDROCK_ACCESS AWS_COMPREHEND_ACCESS AWS_LAMBDA_ACCESS AWS_LOAD_S3_ACCESS \
    AWS_SAGEMAKER_ACCESS AWS_SELECT_S3_ACCESS \
    cloudsqladmin cloudsqlagent cloudsqlapplier cloudsqlexport cloudsqlimport cloudsqlobservabilityadmin \
    cloudsqloneshot cloudsqlreplica cloudsqlreadonly cloudsqlreplicaindex cloudsqlsuperuser cloudiamgroup \
    azure_superuser";

/// A user or a role. A role of MariaDB has an empty host.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Account {
    pub user: String,
    pub host: String,
}

impl Account {
    /// Creates a name from unquoted parts.
    pub fn new(user: impl Into<String>, host: impl Into<String>) -> Self {
        Self { user: user.into(), host: host.into() }
    }

    /// Parses the unquoted `user@host` of `CURRENT_USER()` and of DEFINER columns. The user can contain `@`.
    pub fn parse(text: &str) -> Self {
        let (user, host) = text.rsplit_once('@').unwrap_or((text, ""));
        Self::new(user, host)
    }

    /// Returns the name for SQL. Backticks have the same meaning in every `sql_mode`.
    pub fn quoted(&self) -> String {
        format!("{}@{}", quote_identifier(&self.user), quote_identifier(&self.host))
    }

    /// Returns whether the account belongs to the server or to its provider.
    pub(crate) fn is_system(&self, server: &ServerInfo) -> bool {
        let user = self.user.as_str();
        // These names are reserved only by one provider. On other servers, they can belong to ordinary accounts.
        let is_reserved = match server.provider() {
            Some(Provider::Google) => user == "root" && self.is_local(),
            Some(Provider::Aiven) => {
                ["root", "repluser"].contains(&user) || user.starts_with("metrics_user_")
            }
            _ => server.is_tidb() && user == "cloud_admin",
        };
        is_reserved || SYSTEM_USERS.split(' ').any(|name| name == user)
    }

    /// Returns whether the account is only for clients on the server's own machine.
    pub fn is_local(&self) -> bool {
        ["localhost", "127.0.0.1", "::1"].contains(&self.host.as_str())
    }

    /// Returns whether a server's installation creates this administrator, so that each server has its own.
    pub fn is_default_administrator(&self) -> bool {
        matches!((&*self.user, &*self.host), ("root", _) | ("debian-sys-maint" | "mysql", "localhost"))
    }

    /// Returns whether this account's host may match every client that the host of `other` matches.
    pub(crate) fn host_includes(&self, other: &Self) -> bool {
        let hosts = NameMatching { literal_names: false, folds_names: true };
        self.host.is_empty()
            || (self.host.contains('/') && other.host.starts_with(|c: char| c.is_ascii_digit()))
            || hosts.specificity(&self.host, &other.host).is_some()
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.user, self.host)
    }
}
