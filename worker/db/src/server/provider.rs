//! Managed services: how they are recognised, and what their customers cannot do.
use std::fmt;

use dm_dial::Query as _;
use dm_proto::error::Scope;
use dm_schema::{TableName, quote_string};
use mysql_async::{Conn, Result};

use super::{Capability, ServerInfo};
use crate::{
    connection::{none_if_denied, none_if_missing},
    failure::server_role,
};

/// A user that every server of a provider has.
const TELLTALE_USERS: [(&str, Provider); 5] = [
    ("rdsadmin", Provider::Amazon),
    ("azure_superuser", Provider::Azure),
    ("cloudsqlreplica", Provider::Google),
    ("avnadmin", Provider::Aiven),
    ("doadmin", Provider::Aiven),
];

/// A managed service, on which settings are changed through the provider and not with SET GLOBAL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provider {
    Amazon,
    Azure,
    Google,
    /// Aiven, or DigitalOcean, whose service has the same restrictions.
    Aiven,
}

impl Provider {
    /// Returns the procedure that closes the connections of other accounts.
    pub fn kill_procedure(self) -> Option<&'static str> {
        match self {
            Self::Amazon => Some("mysql.rds_kill"),
            Self::Azure => Some("mysql.az_kill"),
            Self::Google | Self::Aiven => None,
        }
    }

    /// Returns the provider's term for the place of a server's settings.
    fn settings_place(self) -> &'static str {
        match self {
            Self::Amazon => "parameter group",
            Self::Azure => "server parameters",
            Self::Google => "database flags",
            Self::Aiven => "advanced configuration",
        }
    }
}

impl fmt::Display for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Amazon => "Amazon RDS",
            Self::Azure => "Azure",
            Self::Google => "Cloud SQL",
            Self::Aiven => "Aiven or DigitalOcean",
        })
    }
}

impl ServerInfo {
    /// Returns the managed service that runs the server, if the server reveals one.
    pub fn provider(&self) -> Option<Provider> {
        if self.variable("basedir").starts_with("/rdsdbbin/") || self.is_aurora() {
            Some(Provider::Amazon)
        } else if !self.variable("azure_server_name").is_empty() {
            Some(Provider::Azure)
        } else if self.version.contains("-google") {
            Some(Provider::Google)
        } else {
            self.provider_of_accounts
        }
    }

    /// Returns whether a global capability is missing, and the administrator can be expected to grant it.
    ///
    /// A server of Aiven or DigitalOcean is recognised by its accounts, which a new account cannot list. The only other
    /// sign is its unusual default of `sql_require_primary_key = ON`, so a server with that setting is treated as one.
    pub fn can_obtain(&self, capability: Capability) -> bool {
        let may_be_aiven = self.is_on("sql_require_primary_key") && self.provider().is_none();
        let provider_of_accounts =
            if may_be_aiven { Some(Provider::Aiven) } else { self.provider_of_accounts };
        let suspected = Self { provider_of_accounts, ..self.clone() };

        let missing = self.missing_globally(capability);
        !missing.is_empty() && !missing.iter().any(|name| suspected.withholds_privilege(name))
    }

    fn is_aurora(&self) -> bool {
        !self.variable("aurora_version").is_empty()
    }

    /// Recognises a provider by its accounts. If the connected account has SUPER, which no provider grants, those
    /// accounts are only the remains of a restored backup, and are ignored.
    pub(super) async fn read_provider(&mut self, conn: &mut Conn) -> Result<()> {
        let sees_users = self.grants.has_on_table(&TableName::new("mysql", "user"), &["SELECT"]);
        if !sees_users || self.provider().is_some() || self.grants.has_global(&["SUPER"]) {
            return Ok(());
        }

        let names = TELLTALE_USERS.map(|(user, _)| quote_string(user)).join(", ");
        let users = conn.query(format!("SELECT User FROM mysql.user WHERE User IN ({names})")).await;
        let users: Vec<String> = none_if_denied(none_if_missing(users))?.flatten().unwrap_or_default();
        let found = TELLTALE_USERS.iter().find(|(name, _)| users.iter().any(|user| user == name));
        self.provider_of_accounts = found.map(|(_, provider)| *provider);
        Ok(())
    }

    /// Returns whether even the administrator of the service cannot grant a global privilege.
    pub fn withholds_privilege(&self, name: &str) -> bool {
        use Provider::{Amazon, Azure, Google};
        let Some(provider) = self.provider() else { return false };
        let has_superuser_role =
            provider == Google || self.is_aurora() || (provider == Amazon && self.is_mysql_since([8, 0, 36]));

        match name {
            "SET_USER_ID" | "SET_ANY_DEFINER" => !has_superuser_role,
            "XA_RECOVER_ADMIN" => !has_superuser_role && provider != Azure,
            "ROLE_ADMIN" => !has_superuser_role && provider == Amazon,
            "CONNECTION_ADMIN" => provider != Google && !self.is_aurora(),
            "SHOW_ROUTINE" => !matches!(provider, Google | Azure),
            "SESSION_VARIABLES_ADMIN" => provider != Azure,
            _ => ["SUPER", "FILE", "SYSTEM_USER", "SET USER"].contains(&name) || name.ends_with("ADMIN"),
        }
    }

    /// Returns the provider if the account lacks `capability`, and nobody can grant it.
    pub fn withholder(&self, capability: Capability) -> Option<Provider> {
        let provider = self.provider()?;
        let is_withheld = self.missing_globally(capability).iter().any(|name| self.withholds_privilege(name));
        is_withheld.then_some(provider)
    }

    /// Returns the line of a script that changes a global variable. For a managed service, that is a comment.
    pub fn setting_statement(&self, name: &str, value: &str) -> String {
        match self.provider() {
            Some(provider) => format!("-- Set {name} = {value} in the {}", provider.settings_place()),
            None => format!("SET GLOBAL {name} = {value}"),
        }
    }

    /// Returns the instruction to change a global variable, without a full stop.
    pub fn setting_advice(&self, scope: Scope, name: &str, value: &str) -> String {
        let role = server_role(scope);
        match self.provider() {
            Some(provider) => format!("Set {name} = {value} in the {role}'s {}", provider.settings_place()),
            None => format!("Run `{};` on the {role}", self.setting_statement(name, value)),
        }
    }

    /// Returns the instruction to enable a row binlog, without a full stop.
    pub fn binlog_instruction(&self) -> String {
        let step = match self.provider() {
            Some(Provider::Amazon) if self.is_aurora() => {
                "Set binlog_format = ROW in the cluster's parameter group"
            }
            Some(Provider::Amazon) => {
                "Enable automated backups, and set binlog_format = ROW in the parameter group"
            }
            Some(_) => "Enable binary logging in the service's console",
            None if self.server_id == 0 => {
                "Add log_bin, binlog_format = ROW and server_id = 1 to [mysqld] in the option file"
            }
            None => "Add log_bin and binlog_format = ROW to [mysqld] in the option file",
        };
        format!("{step}, and restart the server")
    }
}
