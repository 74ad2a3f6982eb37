//! The privileges of the connected account, parsed from `SHOW GRANTS`.
//!
//! `information_schema` omits the objects on which an account has no privilege. An empty result therefore proves
//! nothing until these privileges show that the account can see the objects.
use std::collections::BTreeSet;

use dm_dial::Product;
use dm_schema::{
    SqlMode, TableName, is_system_schema,
    lex::{Token, tokenize},
    quote_identifier, quote_string,
};

type Privileges = BTreeSet<String>;

/// What the account may do. Servers include the privileges of its active roles in the output.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Grants {
    /// The account as a GRANT statement names it.
    account: String,
    pub(crate) product: Product,
    global: Privileges,
    /// The database-level privileges, by database name pattern.
    databases: Vec<(String, Privileges)>,
    /// The table-level privileges. Column grants are not included.
    tables: Vec<(TableName, Privileges)>,
    /// Partial revokes of global privileges, by database name.
    revoked: Vec<(String, Privileges)>,
    /// The database-level and table-level grants to MariaDB's PUBLIC, which has `test` on a new server. They apply to
    /// the account, but do not show that anybody has prepared it for a task, and cannot be revoked from it.
    public_databases: Vec<(String, Privileges)>,
    public_tables: Vec<(TableName, Privileges)>,
    has_roles: bool,
    pub(crate) names: NameMatching,
}

/// How a server matches the names in grants.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct NameMatching {
    /// With `partial_revokes`, `%` and `_` in database names are ordinary characters.
    pub literal_names: bool,
    /// With `lower_case_table_names`, letter case is ignored.
    pub folds_names: bool,
}

impl Grants {
    /// Parses the output lines of `SHOW GRANTS`.
    pub fn parse<'a>(lines: impl Iterator<Item = &'a str>) -> Self {
        let mut grants = Self::default();
        // A line that does not parse grants nothing, which errs on the side of "cannot see".
        for tokens in lines.filter_map(|line| tokenize(line, SqlMode::default()).ok()) {
            grants.add_statement(&tokens);
        }
        grants
    }

    /// Records the privileges of one GRANT or REVOKE line.
    fn add_statement(&mut self, tokens: &[Token<'_>]) {
        let Some((verb, rest)) = tokens.split_first() else { return };
        let Some(on) = rest.iter().position(|token| token.is_word("ON")) else {
            self.has_roles |= verb.is_word("GRANT");
            return;
        };
        // Grants on routines and proxy grants do not have the form `ON schema.table`, and are ignored.
        let [schema, dot, table, _, grantee @ ..] = &rest[on + 1..] else { return };
        if !dot.is_punct('.') {
            return;
        }

        if self.account.is_empty()
            && let [user, at, host, ..] = grantee
            && at.is_punct('@')
        {
            let quoted = |token: &Token<'_>| {
                quote_string(&token.identifier().or_else(|| token.string_value()).unwrap_or_default())
            };
            self.account = format!("{}@{}", quoted(user), quoted(host));
        }

        let mut privileges = privilege_names(&rest[..on]);
        if grantee.windows(2).any(|pair| pair[0].is_word("GRANT") && pair[1].is_word("OPTION")) {
            privileges.insert("GRANT OPTION".to_owned());
        }

        let is_public = grantee.first().is_some_and(|name| name.is_word("PUBLIC"));
        let (databases, tables) = if is_public {
            (&mut self.public_databases, &mut self.public_tables)
        } else {
            (&mut self.databases, &mut self.tables)
        };
        match (verb.is_word("GRANT"), schema.identifier(), table.identifier()) {
            (true, None, _) => self.global.extend(privileges),
            (true, Some(schema), None) => databases.push((schema.into_owned(), privileges)),
            (true, Some(schema), Some(table)) => tables.push((TableName::new(schema, table), privileges)),
            (false, Some(schema), None) => self.revoked.push((schema.into_owned(), privileges)),
            (false, ..) => {}
        }
    }

    /// Returns the account as a GRANT statement names it: `'user'@'host'`.
    pub fn account(&self) -> &str {
        &self.account
    }

    /// Returns whether one of these privileges is granted on `*.*`.
    pub fn has_global(&self, names: &[&str]) -> bool {
        includes_any(&self.global, names)
    }

    /// Returns whether one of these privileges is granted globally, or to the account or its roles on any database or
    /// table.
    pub fn has_anywhere(&self, names: &[&str]) -> bool {
        self.has_global(names)
            || self.databases.iter().any(|(_, privileges)| includes_any(privileges, names))
            || self.tables.iter().any(|(_, privileges)| includes_any(privileges, names))
    }

    /// Returns whether the account can read at least one table of a database.
    pub fn reads_from(&self, schema: &str) -> bool {
        let mut tables = self.tables.iter().chain(&self.public_tables);
        self.has_on_schema(schema, &["SELECT"])
            || tables.any(|(name, privileges)| {
                self.names.equal(&name.schema, schema) && includes_any(privileges, &["SELECT"])
            })
    }

    /// Returns whether the account can read the binlog but no table, so that the catalog shows it nothing.
    pub fn lacks_select(&self) -> bool {
        let has_public_grants = !self.public_databases.is_empty() || !self.public_tables.is_empty();
        !self.has_anywhere(&["SELECT"])
            && !self.has_roles()
            && !has_public_grants
            && self.has_global(&["REPLICATION SLAVE"])
    }

    /// Returns whether one of these privileges applies to everything in a database.
    pub fn has_on_schema(&self, schema: &str, names: &[&str]) -> bool {
        let is_revoked = |name: &str| {
            self.revoked
                .iter()
                .any(|(from, privileges)| self.names.equal(from, schema) && includes_any(privileges, &[name]))
        };
        if names.iter().any(|name| self.has_global(&[name]) && !is_revoked(name)) {
            return true;
        }

        self.applies_to_schema(&self.databases, schema, names)
            || self.applies_to_schema(&self.public_databases, schema, names)
    }

    /// Returns whether the database-level `grants` give one of these privileges on a database.
    fn applies_to_schema(&self, grants: &[(String, Privileges)], schema: &str, names: &[&str]) -> bool {
        let matching: Vec<(usize, &Privileges)> = grants
            .iter()
            .filter_map(|(pattern, privileges)| Some((self.names.specificity(pattern, schema)?, privileges)))
            .collect();
        // The server uses only the most specific grant of each grantee. The output does not always say which grants
        // come from a role, so with roles all of them count.
        let best = matching.iter().map(|(specificity, _)| *specificity).max();
        matching.iter().any(|(specificity, privileges)| {
            (self.has_roles || Some(*specificity) == best) && includes_any(privileges, names)
        })
    }

    /// Returns whether one of these privileges applies to all columns of a table.
    pub fn has_on_table(&self, table: &TableName, names: &[&str]) -> bool {
        self.has_on_schema(&table.schema, names)
            || self.tables.iter().chain(&self.public_tables).any(|(name, privileges)| {
                self.names.equal(&name.table, &table.table)
                    && self.names.equal(&name.schema, &table.schema)
                    && includes_any(privileges, names)
            })
    }

    /// Returns whether the account can read all columns of `table`. Unless `case_sensitive` is set, a
    /// table-level grant in another letter case counts too.
    pub fn can_select(&self, table: &TableName, case_sensitive: bool) -> bool {
        let lower = |name: &TableName| name.quoted().to_lowercase();
        let is_other_spelling = |name: &&TableName| !case_sensitive && lower(name) == lower(table);
        let spellings =
            self.tables.iter().chain(&self.public_tables).map(|(name, _)| name).filter(is_other_spelling);
        spellings.chain([table]).any(|name| self.has_on_table(name, &["SELECT"]))
    }

    /// Returns whether the account's privileges let it see the triggers of a table, or of every table of a
    /// database. Always true on TiDB, which has no triggers.
    pub fn sees_triggers(&self, object: &TableName) -> bool {
        let names: &[&str] = match self.product {
            Product::MariaDb => &["TRIGGER", "INSERT", "UPDATE", "DELETE"],
            Product::MySql | Product::TiDb => &["TRIGGER"],
        };
        self.is_tidb() || self.has_on_table(object, names)
    }

    /// Returns whether the account's privileges let it see the events of a database. Always true on TiDB.
    pub fn sees_events(&self, schema: &str) -> bool {
        self.is_tidb() || self.has_on_schema(schema, &["EVENT"])
    }

    /// Returns whether the account's privileges let it see the stored routines of a database. Always true on
    /// TiDB.
    pub fn sees_routines(&self, schema: &str) -> bool {
        self.is_tidb()
            || self.has_global(&["SELECT", "SHOW_ROUTINE"])
            || self.has_on_schema(schema, &["EXECUTE", "ALTER ROUTINE", "CREATE ROUTINE"])
    }

    /// Returns whether the server is TiDB, which has no triggers, events or stored routines.
    fn is_tidb(&self) -> bool {
        self.product == Product::TiDb
    }

    /// Returns the statement that adds global privileges.
    pub fn grant_globally(&self, privileges: &[&str]) -> String {
        format!("GRANT {} ON *.* TO {}", privileges.join(", "), self.account)
    }

    /// Returns the statement that adds privileges on a database. The server uses only the most specific grant, so
    /// the statement extends an exact grant, or repeats the privileges that the account has through a wildcard.
    pub fn grant_on_schema(&self, privileges: &[&str], schema: &str) -> String {
        const USED: [&str; 17] = [
            "SELECT",
            "INSERT",
            "UPDATE",
            "DELETE",
            "CREATE",
            "ALTER",
            "DROP",
            "INDEX",
            "REFERENCES",
            "LOCK TABLES",
            "TRIGGER",
            "EVENT",
            "EXECUTE",
            "SHOW VIEW",
            "CREATE VIEW",
            "CREATE ROUTINE",
            "ALTER ROUTINE",
        ];

        let mut patterns = self.databases.iter().map(|(pattern, _)| pattern.as_str());
        let exact = patterns.find(|pattern| self.names.specificity(pattern, schema) == Some(usize::MAX));
        let is_repeated = |name: &str| {
            exact.is_none()
                && !is_system_schema(schema)
                && self.applies_to_schema(&self.databases, schema, &[name])
                && !self.has_global(&[name])
        };

        let mut names: Vec<&str> =
            USED.into_iter().filter(|name| privileges.contains(name) || is_repeated(name)).collect();
        names.extend(privileges.iter().filter(|name| !USED.contains(name)));
        format!(
            "GRANT {} ON {}.* TO {}",
            names.join(", "),
            quote_identifier(exact.unwrap_or(schema)),
            self.account
        )
    }

    /// Lists the grants by the text after ON. Each has its database pattern, unless it is global, and its privileges.
    pub fn by_level(&self) -> Vec<(String, Option<&str>, &Privileges)> {
        let databases = self.databases.iter().map(|(pattern, names)| {
            (format!("{}.*", quote_identifier(pattern)), Some(pattern.as_str()), names)
        });
        let tables =
            self.tables.iter().map(|(table, names)| (table.quoted(), Some(table.schema.as_str()), names));
        tables.chain(databases).chain([("*.*".to_owned(), None, &self.global)]).collect()
    }

    /// Returns the databases on which a global privilege is partially revoked.
    pub fn revoked_schemas(&self) -> impl Iterator<Item = &str> {
        self.revoked.iter().map(|(schema, _)| schema.as_str())
    }

    /// Returns whether the account has roles.
    pub fn has_roles(&self) -> bool {
        self.has_roles
    }
}

impl NameMatching {
    /// Compares two database or table names with the server's case sensitivity.
    pub fn equal(&self, a: &str, b: &str) -> bool {
        a == b || (self.folds_names && a.to_lowercase() == b.to_lowercase())
    }

    /// Ranks how closely a grant's database pattern matches `schema`: returns the length before the first
    /// wildcard, or `usize::MAX` without a wildcard. Returns `None` if the pattern does not match.
    pub fn specificity(&self, pattern: &str, schema: &str) -> Option<usize> {
        if self.literal_names {
            return self.equal(pattern, schema).then_some(usize::MAX);
        }

        // This is only a shortcut. Comparing every account with every database is common, and nearly all such pairs
        // differ in their first or last character.
        let differs = |wanted: Option<char>, actual: Option<char>| {
            wanted.zip(actual).is_some_and(|(wanted, actual)| {
                wanted.is_ascii_alphanumeric() && actual.is_ascii() && !wanted.eq_ignore_ascii_case(&actual)
            })
        };
        if differs(pattern.chars().next(), schema.chars().next())
            || differs(pattern.chars().next_back(), schema.chars().next_back())
        {
            return None;
        }

        let chars = |text: &str| -> Vec<char> {
            if self.folds_names { text.to_lowercase().chars().collect() } else { text.chars().collect() }
        };
        let mut pattern = chars(pattern).into_iter().enumerate();
        let name = chars(schema);

        // `matched[n]`: the pattern so far matches the first n characters of the name.
        let mut matched: Vec<bool> = (0..=name.len()).map(|n| n == 0).collect();
        let mut first_wildcard = usize::MAX;
        while let Some((index, c)) = pattern.next() {
            let literal = match c {
                '%' | '_' => None,
                '\\' => Some(pattern.next().map_or(c, |(_, escaped)| escaped)),
                c => Some(c),
            };
            if literal.is_none() {
                first_wildcard = first_wildcard.min(index);
            }

            let mut next = vec![c == '%' && matched[0]];
            for (n, actual) in name.iter().enumerate() {
                next.push(match c {
                    '%' => next[n] || matched[n + 1],
                    _ => matched[n] && literal.is_none_or(|wanted| wanted == *actual),
                });
            }
            matched = next;
        }

        matched[name.len()].then_some(first_wildcard)
    }
}

/// Returns whether `privileges` contains one of `names` or ALL PRIVILEGES.
fn includes_any(privileges: &Privileges, names: &[&str]) -> bool {
    privileges.contains("ALL PRIVILEGES") || names.iter().any(|name| privileges.contains(*name))
}

/// Returns the privileges of a comma-separated list, except those that have a column list.
fn privilege_names(tokens: &[Token<'_>]) -> Privileges {
    let mut depth = 0;
    let lists = tokens.split(|token| {
        depth += i32::from(token.is_punct('(')) - i32::from(token.is_punct(')'));
        depth == 0 && token.is_punct(',')
    });
    lists
        .filter(|words| !words.iter().any(|token| token.is_punct('(')))
        .map(|words| words.iter().map(|word| word.text.to_ascii_uppercase()).collect::<Vec<_>>().join(" "))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_mysql_and_mariadb_grants() {
        let grants = Grants::parse(
            [
                "GRANT REPLICATION SLAVE, BINLOG MONITOR ON *.* TO `u`@`%` IDENTIFIED BY PASSWORD '*X'",
                "GRANT SELECT ON `db`.* TO `u`@`%`",
            ]
            .into_iter(),
        );
        assert!(grants.has_global(&["REPLICATION SLAVE", "REPLICATION REPLICA"]));
        assert!(grants.has_global(&["REPLICATION CLIENT", "BINLOG MONITOR"]));
        assert!(!grants.has_global(&["SELECT"]) && grants.has_anywhere(&["SELECT"]));
        assert!(!grants.has_roles());
        assert_eq!(grants.account(), "'u'@'%'");
        let root = Grants::parse(["GRANT ALL PRIVILEGES ON *.* TO `root`@`localhost`"].into_iter());
        assert!(root.has_global(&["RELOAD"]));
        assert!(Grants::parse(["GRANT `r`@`%` TO `u`@`%`"].into_iter()).has_roles());
    }

    #[test]
    fn grants_to_public_apply_but_are_not_the_accounts_own() {
        let grants = Grants::parse(
            ["GRANT USAGE ON *.* TO `u`@`%`", r"GRANT SELECT, INSERT ON `test\_%`.* TO PUBLIC"].into_iter(),
        );
        assert!(grants.reads_from("test_shop") && !grants.reads_from("shop"));
        assert!(!grants.has_anywhere(&["SELECT"]) && !grants.has_roles());
        assert_eq!(grants.by_level().len(), 1);
    }

    #[test]
    fn only_the_most_specific_database_grant_applies() {
        let grants = Grants::parse(
            [
                "GRANT SELECT ON `sh%`.* TO 'u'@'%'",
                "GRANT INSERT ON `shop`.* TO 'u'@'%'",
                r"GRANT SELECT ON `my\_db`.* TO 'u'@'%'",
                "GRANT SELECT ON `a_c`.* TO 'u'@'%'",
            ]
            .into_iter(),
        );
        for (schema, granted) in [
            ("sh", true),
            ("shed", true),
            ("shop", false),
            ("my_db", true),
            ("myxdb", false),
            ("abc", true),
            ("ac", false),
        ] {
            assert_eq!(grants.has_on_schema(schema, &["SELECT"]), granted, "{schema}");
        }
    }
}
