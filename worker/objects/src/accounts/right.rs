//! Single privileges and role memberships, and the statements that grant and revoke them.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::{TableName, is_system_schema, quote_identifier};
use dm_worker_db::privileges::NameMatching;

use super::Account;

pub(super) const GRANT_OPTION: &str = "GRANT OPTION";

/// The privileges that change a table's rows or its definition.
pub(super) const WRITE_PRIVILEGES: [&str; 9] =
    ["INSERT", "UPDATE", "DELETE", "DELETE HISTORY", "CREATE", "ALTER", "DROP", "INDEX", "TRIGGER"];

/// Returns whether a privilege concerns tables or views.
pub(super) fn is_table_privilege(name: &str) -> bool {
    WRITE_PRIVILEGES.contains(&name) || ["SELECT", "REFERENCES", "CREATE VIEW", "SHOW VIEW"].contains(&name)
}

/// Returns whether a privilege concerns the contents of databases, and not the administration of the server.
fn is_data_privilege(name: &str) -> bool {
    let others =
        ["EXECUTE", "CREATE ROUTINE", "ALTER ROUTINE", "EVENT", "LOCK TABLES", "CREATE TEMPORARY TABLES"];
    is_table_privilege(name) || others.contains(&name)
}

/// What a privilege applies to. Names of columns and routines are in lower case.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Global,
    /// The databases that match a pattern.
    Database(String),
    Table(TableName),
    Column(TableName, String),
    /// A routine and its type, such as `PROCEDURE`.
    Routine(TableName, String),
}

impl Level {
    /// Returns the text that follows ON.
    pub(super) fn sql(&self) -> String {
        match self {
            Self::Global => "*.*".to_owned(),
            Self::Database(pattern) => format!("{}.*", quote_identifier(pattern)),
            Self::Table(table) | Self::Column(table, _) => table.quoted(),
            Self::Routine(routine, kind) => format!("{kind} {routine}"),
        }
    }

    /// Returns the object or database. Wildcards remain in the name, where only an equally wide pattern matches them.
    pub(super) fn object(&self) -> TableName {
        match self {
            Self::Global => TableName::schema_only("%"),
            Self::Database(pattern) => TableName::schema_only(unescape_pattern(pattern)),
            Self::Table(name) | Self::Column(name, _) | Self::Routine(name, _) => name.clone(),
        }
    }

    /// Returns whether the level includes any part of an object or a database.
    pub(super) fn overlaps(&self, object: &TableName, names: NameMatching) -> bool {
        let in_database = |name: &TableName| names.equal(&name.schema, &object.schema);
        match self {
            Self::Global => true,
            Self::Database(pattern) => names.specificity(pattern, &object.schema).is_some(),
            Self::Table(name) | Self::Column(name, _) => {
                in_database(name) && (object.is_schema() || names.equal(&name.table, &object.table))
            }
            Self::Routine(name, _) => {
                in_database(name) && (object.is_schema() || name.table == object.table.to_lowercase())
            }
        }
    }

    /// Returns whether the level includes all of `other`.
    fn includes(&self, other: &Self, names: NameMatching) -> bool {
        match (self, other) {
            (Self::Global, _) => true,
            (_, Self::Global) => false,
            (Self::Database(_), _) | (Self::Table(_), Self::Column(..)) => {
                self == other || self.overlaps(&other.object(), names)
            }
            _ => self == other,
        }
    }
}

/// Returns the pattern that matches only the database `name`.
pub(super) fn escape_pattern(name: &str) -> String {
    name.replace('\\', r"\\").replace('_', r"\_").replace('%', r"\%")
}

fn unescape_pattern(pattern: &str) -> String {
    let mut name = String::new();
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        name.push(if c == '\\' { chars.next().unwrap_or(c) } else { c });
    }
    name
}

/// The smallest unit that can be granted. Rights are granted in ascending order and revoked in descending order,
/// because a partial revoke exists only together with its global privilege.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Right {
    Privilege { level: Level, name: String },
    Dynamic { name: String, grantable: bool },
    PartialRevoke { database: String, name: String },
    Proxy { account: Account, grantable: bool },
    Role { role: Account, grantable: bool },
}

impl Right {
    pub(super) fn privilege(level: Level, name: impl Into<String>) -> Self {
        Self::Privilege { level, name: name.into() }
    }

    /// Returns the name of a static or dynamic privilege on `*.*`.
    pub(super) fn global_name(&self) -> Option<&str> {
        match self {
            Self::Privilege { level: Level::Global, name } | Self::Dynamic { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Returns whether this is a privilege on the contents of user databases.
    pub(super) fn concerns_data(&self) -> bool {
        matches!(self, Self::Privilege { level, name }
            if is_data_privilege(name) && !is_system_schema(&level.object().schema))
    }

    /// Returns whether the right can be granted before any table, routine or role exists.
    pub(super) fn needs_no_object(&self) -> bool {
        matches!(
            self,
            Self::Privilege { level: Level::Global | Level::Database(_), .. } | Self::Dynamic { .. }
        )
    }

    /// Returns whether the holder of this right also has `other`.
    pub(super) fn includes(&self, other: &Self, names: NameMatching) -> bool {
        match (self, other) {
            (Self::Privilege { level, name }, Self::Privilege { level: inner, name: wanted }) => {
                name == wanted && level.includes(inner, names)
            }
            (Self::Dynamic { name, grantable: true }, Self::Dynamic { name: wanted, .. }) => name == wanted,
            (Self::Role { role, grantable: true }, Self::Role { role: wanted, .. }) => role == wanted,
            _ => self == other,
        }
    }

    /// Returns the text between GRANT and TO.
    fn subject(&self) -> String {
        match self {
            Self::Privilege { level: Level::Column(table, column), name } => {
                format!("{name} ({}) ON {table}", quote_identifier(column))
            }
            Self::Privilege { level, name } => format!("{name} ON {}", level.sql()),
            Self::Dynamic { name, .. } => format!("{name} ON *.*"),
            Self::PartialRevoke { database, name } => format!("{name} ON {}.*", quote_identifier(database)),
            Self::Proxy { account, .. } => format!("PROXY ON {}", account.quoted()),
            Self::Role { role, .. } if role.host.is_empty() => quote_identifier(&role.user),
            Self::Role { role, .. } => role.quoted(),
        }
    }

    fn option(&self) -> &'static str {
        match self {
            Self::Dynamic { grantable: true, .. } | Self::Proxy { grantable: true, .. } => {
                " WITH GRANT OPTION"
            }
            Self::Role { grantable: true, .. } => " WITH ADMIN OPTION",
            _ => "",
        }
    }

    /// Returns the text that identifies the right in messages. The ledger stores it, so it must not change.
    pub(super) fn label(&self) -> String {
        let kind = match self {
            Self::PartialRevoke { .. } => "partial revoke of ",
            Self::Role { .. } => "role ",
            _ => "",
        };
        format!("{kind}{}{}", self.subject(), self.option())
    }

    /// Returns the statement that adds the right to the quoted `grantee`.
    pub(super) fn grant_sql(&self, grantee: &str) -> String {
        match self {
            Self::PartialRevoke { .. } => format!("REVOKE {} FROM {grantee}", self.subject()),
            _ => format!("GRANT {} TO {grantee}{}", self.subject(), self.option()),
        }
    }

    /// Returns the statement that removes the right from the quoted `grantee`.
    pub(super) fn revoke_sql(&self, grantee: &str) -> String {
        match self {
            Self::PartialRevoke { .. } => format!("GRANT {} TO {grantee}", self.subject()),
            _ => format!("REVOKE {} FROM {grantee}", self.subject()),
        }
    }
}

/// Returns the database-level privileges that apply to a database. Servers use only the most specific pattern.
pub(super) fn database_privileges(
    rights: &BTreeSet<Right>,
    database: &str,
    names: NameMatching,
) -> BTreeSet<String> {
    let mut by_pattern: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
    for right in rights {
        if let Right::Privilege { level: Level::Database(pattern), name } = right {
            by_pattern.entry(pattern).or_default().push(name);
        }
    }

    let matching = by_pattern.into_iter().filter_map(|(pattern, privileges)| {
        Some((names.specificity(pattern, database)?, pattern.replace('%', "").len(), privileges))
    });
    matching.max().into_iter().flat_map(|(_, _, privileges)| privileges).cloned().collect()
}
