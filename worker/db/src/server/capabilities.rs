//! The privileges that each action of raft-dm needs on each kind of server.

use std::collections::{BTreeMap, BTreeSet};

use dm_schema::TableName;

use super::ServerInfo;

/// An action that needs privileges, either globally or on a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capability {
    ReadBinlog,
    ReadBinlogPosition,
    ReadReplicaStatus,
    ReadRoutineBodies,
    ListSessions,
    KillSessions,
    ListXaTransactions,
    LockAccounts,
    /// Altering, disconnecting or naming as a definer an account that has SYSTEM_USER.
    ManageSystemUsers,
    SetDefiner,
    /// Creating triggers and functions on a server whose binlog distrusts their creators.
    CreateProgramsWithBinlog,
    /// Setting `read_only`, and writing in spite of it.
    SetReadOnly,
    SetDurability,
    /// Setting `sql_log_bin` for a session.
    SkipBinlog,
    // The remaining capabilities apply to a database.
    ReadRows,
    /// Writing rows, to tables that may have to be created first.
    WriteRows,
    ChangeTables,
    DropTables,
    LockTables,
    ListPrograms,
    ReadViews,
    CreateViews,
    CreateRoutines,
    ManageTriggers,
    ManageEvents,
}

/// The global privileges that SUPER includes on MySQL, and on MariaDB before 11.0.
const PARTS_OF_SUPER: [&str; 10] = [
    "BINLOG ADMIN",
    "CONNECTION ADMIN",
    "CONNECTION_ADMIN",
    "READ_ONLY ADMIN",
    "REPLICATION CLIENT",
    "SET USER",
    "SET_ANY_DEFINER",
    "SET_USER_ID",
    "SLAVE MONITOR",
    "SYSTEM_VARIABLES_ADMIN",
];

impl ServerInfo {
    /// Returns all privileges that `capability` needs on this server.
    pub fn privileges_for(&self, capability: Capability) -> &'static [&'static str] {
        use Capability::*;
        let mysql_8 = self.is_mysql_since([8, 0]);
        let mariadb_10_5 = self.is_mariadb() && self.version_at_least([10, 5]);

        match capability {
            ReadBinlog => &["REPLICATION SLAVE", "REPLICATION CLIENT"],
            ReadReplicaStatus if mariadb_10_5 => &["SLAVE MONITOR"],
            ReadBinlogPosition | ReadReplicaStatus => &["REPLICATION CLIENT"],
            ReadRoutineBodies
                if self.is_mysql_since([8, 0, 20])
                    && (self.has_privilege("SHOW_ROUTINE") || !self.withholds_privilege("SHOW_ROUTINE")) =>
            {
                &["SHOW_ROUTINE"]
            }
            ReadRoutineBodies | ReadRows => &["SELECT"],
            ListSessions => &["PROCESS"],
            LockAccounts => &["CREATE USER"],
            ManageSystemUsers if self.is_mysql_since([8, 0, 16]) || self.is_tidb() => &["SYSTEM_USER"],
            ListXaTransactions if mysql_8 => &["XA_RECOVER_ADMIN"],
            CreateProgramsWithBinlog
                if self.has_binlog() && !self.is_on("log_bin_trust_function_creators") =>
            {
                &["SUPER"]
            }
            ManageSystemUsers | ListXaTransactions | CreateProgramsWithBinlog => &[],
            KillSessions if mysql_8 => &["CONNECTION_ADMIN"],
            KillSessions if mariadb_10_5 => &["CONNECTION ADMIN"],
            SetDefiner if self.is_mysql_since([8, 2]) => &["SET_ANY_DEFINER"],
            SetDefiner if mysql_8 => &["SET_USER_ID"],
            SetDefiner if mariadb_10_5 => &["SET USER"],
            SetReadOnly if mysql_8 => &["SYSTEM_VARIABLES_ADMIN", "CONNECTION_ADMIN"],
            SetReadOnly if mariadb_10_5 => &["READ_ONLY ADMIN"],
            SetDurability if mysql_8 => &["SYSTEM_VARIABLES_ADMIN"],
            SetDurability if mariadb_10_5 => &["SUPER", "BINLOG ADMIN"],
            SkipBinlog if self.is_mysql_since([8, 0, 14]) => &["SESSION_VARIABLES_ADMIN"],
            SkipBinlog if mariadb_10_5 => &["BINLOG ADMIN"],
            KillSessions | SetDefiner | SetReadOnly | SetDurability | SkipBinlog => &["SUPER"],
            WriteRows => &["CREATE", "SELECT", "INSERT", "UPDATE", "DELETE"],
            // MariaDB never checks REFERENCES on the parent table of a foreign key.
            ChangeTables if self.is_mariadb() => &["ALTER", "DROP", "INDEX"],
            ChangeTables => &["ALTER", "DROP", "INDEX", "REFERENCES"],
            DropTables => &["ALTER", "DROP"],
            LockTables => &["LOCK TABLES"],
            ListPrograms => &["TRIGGER", "EVENT", "EXECUTE"],
            ReadViews => &["SELECT", "SHOW VIEW"],
            CreateViews => &["CREATE VIEW", "SHOW VIEW", "DROP"],
            CreateRoutines => &["CREATE ROUTINE", "ALTER ROUTINE"],
            ManageTriggers => &["TRIGGER"],
            ManageEvents => &["EVENT"],
        }
    }

    /// Returns the privileges that several capabilities need, each once.
    pub fn privileges_for_all(&self, capabilities: &[Capability]) -> Vec<&'static str> {
        let mut seen = BTreeSet::new();
        let names = capabilities.iter().flat_map(|capability| self.privileges_for(*capability));
        names.copied().filter(|name| seen.insert(*name)).collect()
    }

    /// Returns whether the account has `capability` globally.
    pub fn can(&self, capability: Capability) -> bool {
        self.missing_globally(capability).is_empty()
    }

    /// Returns the global privileges that the account lacks for `capability`.
    pub fn missing_globally(&self, capability: Capability) -> Vec<&'static str> {
        self.privileges_for(capability).iter().copied().filter(|name| !self.has_privilege(name)).collect()
    }

    /// Returns the privileges on a table or a database that the account lacks for `capability`.
    pub fn missing_on(&self, capability: Capability, object: &TableName) -> Vec<&'static str> {
        let names = self.privileges_for(capability).iter().copied();
        names.filter(|name| !self.grants.has_on_table(object, &[name])).collect()
    }

    /// Returns whether the account can read the bodies of other accounts' routines.
    pub fn reads_routine_bodies(&self) -> bool {
        self.can(Capability::ReadRoutineBodies)
            || (!self.is_mysql_since([8])
                && self.grants.has_on_table(&TableName::new("mysql", "proc"), &["SELECT"]))
    }

    /// Returns the statement that satisfies [`Self::reads_routine_bodies`].
    pub fn grant_routine_bodies(&self) -> String {
        if self.is_mysql_since([8]) {
            self.grants.grant_globally(self.privileges_for(Capability::ReadRoutineBodies))
        } else {
            format!("GRANT SELECT ON mysql.proc TO {}", self.grants.account())
        }
    }

    /// Returns whether the account has a global privilege, under any of its names or as a part of another.
    fn has_privilege(&self, name: &str) -> bool {
        let alternative = match name {
            "REPLICATION SLAVE" => "REPLICATION REPLICA",
            "REPLICATION CLIENT" => "BINLOG MONITOR",
            "SHOW_ROUTINE" => "SELECT",
            name => name,
        };

        let split_off_since = if name == "READ_ONLY ADMIN" { [10, 11] } else { [11, 0] };
        let is_split_off = self.is_mariadb() && self.version_at_least(split_off_since);
        self.grants.has_global(&[name, alternative])
            || (PARTS_OF_SUPER.contains(&name) && !is_split_off && self.grants.has_global(&["SUPER"]))
    }
}

/// Collects the privileges that an account lacks, and builds the statements that grant them.
pub struct MissingPrivileges<'a> {
    server: &'a ServerInfo,
    global: BTreeSet<&'static str>,
    by_schema: BTreeMap<String, BTreeSet<&'static str>>,
    /// The setting that replaces SUPER on a managed service.
    setting: Option<String>,
}

impl<'a> MissingPrivileges<'a> {
    pub fn new(server: &'a ServerInfo) -> Self {
        Self { server, global: BTreeSet::new(), by_schema: BTreeMap::new(), setting: None }
    }

    /// Requires a global capability, and returns whether the account lacks it.
    pub fn require(&mut self, capability: Capability) -> bool {
        let missing = self.server.missing_globally(capability);
        if self.server.withholder(capability).is_none() {
            self.global.extend(&missing);
        } else if capability == Capability::CreateProgramsWithBinlog {
            self.setting = Some(self.server.setting_statement("log_bin_trust_function_creators", "ON"));
        }
        !missing.is_empty()
    }

    /// Adds the privileges that stored programs of other definers would need, as far as they can be granted. No such
    /// program is known to exist yet, so the setting `log_bin_trust_function_creators` is advised instead of SUPER.
    pub fn anticipate_programs(&mut self) {
        for capability in [Capability::SetDefiner, Capability::ManageSystemUsers] {
            if !self.server.is_tidb() && self.server.can_obtain(capability) {
                self.require(capability);
            }
        }

        let is_adjustable = self.server.can_obtain(Capability::CreateProgramsWithBinlog)
            || self.server.withholder(Capability::CreateProgramsWithBinlog).is_some();
        if is_adjustable && !self.global.contains("SUPER") {
            self.setting = Some(self.server.setting_statement("log_bin_trust_function_creators", "ON"));
        }
    }

    /// Requires a capability on a table or a database, and returns whether the account lacks it.
    pub fn require_on(&mut self, capability: Capability, object: &TableName) -> bool {
        let missing = self.server.missing_on(capability, object);
        self.add_on_schema(&missing, &object.schema);
        !missing.is_empty()
    }

    /// Adds privileges that the server has denied, whatever the grants suggest.
    pub fn add_on_schema(&mut self, privileges: &[&'static str], schema: &str) {
        for privilege in privileges {
            self.by_schema.entry(schema.to_owned()).or_default().insert(privilege);
        }
    }

    /// Returns one GRANT statement for the global privileges, and one for each database. What a managed service
    /// withholds is omitted.
    pub fn into_statements(self) -> Vec<String> {
        let grants = &self.server.grants;
        let mut statements = Vec::new();
        if !self.global.is_empty() {
            statements.push(grants.grant_globally(&Vec::from_iter(self.global)));
        }
        for (schema, privileges) in self.by_schema {
            statements.push(grants.grant_on_schema(&Vec::from_iter(privileges), &schema));
        }
        statements.extend(self.setting);
        statements
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn super_includes_a_privilege_until_mariadb_splits_it_off() {
        for (version, sets_read_only, kills) in [
            ("5.7.44", true, true),
            ("8.4.2", true, true),
            ("10.5.9-MariaDB", true, true),
            ("10.11.6-MariaDB", false, true),
            ("11.8.1-MariaDB", false, false),
        ] {
            let server = ServerInfo::example(&format!("version={version}"), &["SUPER ON *.*"]);
            assert_eq!(server.can(Capability::SetReadOnly), sets_read_only, "{version}");
            assert_eq!(server.can(Capability::KillSessions), kills, "{version}");
        }
    }

    #[test]
    fn advised_grants_extend_an_escaped_name_and_repeat_a_hidden_pattern() {
        let server = ServerInfo::example("version=8.4.2", &[r"SELECT ON `my\_shop`.*", "INSERT ON `%`.*"]);
        let mut missing = MissingPrivileges::new(&server);
        assert!(missing.require(Capability::SetDefiner));
        for schema in ["my_shop", "crm"] {
            assert!(missing.require_on(Capability::ManageTriggers, &TableName::schema_only(schema)));
        }
        missing.add_on_schema(&["SELECT"], "mysql");
        let expected = [
            "GRANT SET_ANY_DEFINER ON *.* TO 'u'@'%'",
            "GRANT INSERT, TRIGGER ON `crm`.* TO 'u'@'%'",
            r"GRANT TRIGGER ON `my\_shop`.* TO 'u'@'%'",
            "GRANT SELECT ON `mysql`.* TO 'u'@'%'",
        ];
        assert_eq!(missing.into_statements(), expected);
    }
}
