//! Applies a task's routes to the names of objects and to the names in their bodies.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::{
    TableName,
    lex::{Token, TokenKind},
    quote_identifier,
};
use dm_worker_core::rules::Rules;
use dm_worker_db::failure::Failure;

use super::{definition::Definition, kind::ObjectKind, read::ListedObject};

/// A name of one or more parts that are separated by dots.
pub(crate) struct DottedName {
    pub parts: Vec<String>,
    /// The index of the first token.
    pub first: usize,
}

/// Returns every identifier of a text together with its qualifiers. Keywords count as identifiers.
pub(crate) fn dotted_names(tokens: &[Token<'_>]) -> Vec<DottedName> {
    let mut names: Vec<DottedName> = Vec::new();
    for (index, token) in tokens.iter().enumerate() {
        let Some(part) = token.identifier() else { continue };
        match names.last_mut() {
            Some(name) if name.first + 2 * name.parts.len() == index && tokens[index - 1].is_punct('.') => {
                name.parts.push(part.into_owned());
            }
            _ => names.push(DottedName { parts: vec![part.into_owned()], first: index }),
        }
    }
    names
}

fn is_name_character(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == '$'
}

/// Returns whether `text` has the database as a qualifier. Strings count, because they can be dynamic SQL.
pub fn mentions_database(text: &str, schema: &str) -> bool {
    let text = text.to_lowercase();
    let schema = schema.to_lowercase().replace('`', "``");
    text.match_indices(&schema).any(|(at, _)| {
        let rest = text[at + schema.len()..].trim_start_matches(['`', '"']);
        !text[..at].ends_with(is_name_character) && rest.trim_start().starts_with('.')
    })
}

/// Returns whether an entry of `exclude-objects` names an object. Servers ignore the case of most object names.
pub fn names_object(entry: &str, name: &TableName) -> bool {
    let object = entry.strip_prefix(&name.schema).and_then(|rest| rest.strip_prefix('.'));
    object.is_some_and(|object| object.to_lowercase() == name.table.to_lowercase())
}

/// Returns a name in lower case.
pub(crate) fn folded(schema: &str, table: &str) -> TableName {
    TableName::new(schema.to_lowercase(), table.to_lowercase())
}

/// The name of an object on the target.
pub(crate) struct RoutedName {
    pub name: TableName,
    /// The table of a trigger.
    pub table: Option<String>,
}

/// Where the source's databases, tables and views are on the target.
pub(crate) struct Routes {
    pub rules: Rules,
    /// The target database for the routines and events of each migrated database.
    homes: BTreeMap<String, String>,
    /// The target name of each table and view in these databases, or `None` if it is not migrated.
    tables: BTreeMap<TableName, Option<TableName>>,
    /// The keys of `tables` by their lower-case spelling. Some servers accept any spelling in a program.
    spellings: BTreeMap<TableName, TableName>,
}

impl Routes {
    /// Routes the source's databases, and its tables and views.
    pub(crate) fn new(rules: Rules, schemas: Vec<String>, names: Vec<TableName>) -> Result<Self, Failure> {
        let mut homes = BTreeMap::new();
        for schema in schemas {
            let database = TableName::schema_only(&schema);
            let targets = rules.target_databases(&database)?;
            let routed = rules.router.route_name(&database).ok().filter(|routed| targets.contains(routed));
            if let Some(home) = routed.or(targets.into_iter().next()) {
                homes.insert(schema, home.schema);
            }
        }

        let mut tables = BTreeMap::new();
        for name in names {
            let target = rules.target_of(&name)?;
            if let Some(target) = &target {
                homes.entry(name.schema.clone()).or_insert_with(|| target.schema.clone());
            }
            tables.insert(name, target);
        }

        tables.retain(|name, _| homes.contains_key(&name.schema));
        let spellings = tables.keys().map(|name| (folded(&name.schema, &name.table), name.clone())).collect();
        Ok(Self { rules, homes, tables, spellings })
    }

    pub(crate) fn source_schemas(&self) -> BTreeSet<String> {
        self.homes.keys().cloned().collect()
    }

    pub(crate) fn target_schemas(&self) -> BTreeSet<&String> {
        self.homes.values().chain(self.tables.values().flatten().map(|name| &name.schema)).collect()
    }

    /// Returns the source names of the migrated tables and views of a database.
    pub(crate) fn migrated_tables(&self, schema: &str) -> Vec<&TableName> {
        let tables = self.tables.range(TableName::schema_only(schema)..);
        let tables = tables.take_while(|(name, _)| name.schema == schema);
        tables.filter(|(_, target)| target.is_some()).map(|(name, _)| name).collect()
    }

    /// Returns the target name of an object and of a trigger's table, or `None` if the task excludes the object.
    pub(crate) fn target_of(&self, object: &ListedObject) -> Result<Option<RoutedName>, Failure> {
        let name = &object.key.name;
        if let Some(firing) = &object.firing {
            // A trigger follows its table into that table's database.
            let table = self.rules.target_of(&TableName::new(&name.schema, &firing.table))?;
            return Ok(table.map(|table| RoutedName {
                name: TableName::new(table.schema, &name.table),
                table: Some(table.table),
            }));
        }

        let routed = if object.key.kind == ObjectKind::View {
            self.rules.target_of(name)?
        } else {
            self.homes.get(&name.schema).map(|home| TableName::new(home, &name.table))
        };
        Ok(routed.map(|name| RoutedName { name, table: None }))
    }

    /// Returns a view's body with the target's names. A server prints every table with its database. A renamed
    /// table gets its previous name as an alias, so that references to its columns stay valid.
    pub(crate) fn route_view(&self, view: &Definition, target_schema: &str) -> String {
        let tokens = view.tokens();
        let mut body = view.body.clone();

        // Replacing from the end keeps the offsets of the earlier names valid.
        for DottedName { parts, first } in dotted_names(&tokens).into_iter().rev() {
            let last = first + 2 * (parts.len() - 1);
            let is_call = tokens.get(last + 1).is_some_and(|next| next.is_punct('('));
            let has_alias = tokens.get(last + 1).is_some_and(|next| next.kind == TokenKind::QuotedIdent);
            let table = |schema: &str, table: &str| self.tables.get(&TableName::new(schema, table));

            let replacement = match parts.as_slice() {
                [name] if is_call && tokens[first].kind == TokenKind::QuotedIdent => {
                    let home = self.homes.get(&view.key.name.schema).filter(|home| *home != target_schema);
                    home.map(|home| TableName::new(home, name).quoted())
                }
                [schema, name] if is_call => {
                    self.homes.get(schema).map(|to| TableName::new(to, name).quoted())
                }
                [schema, name] if expects_table(&tokens[..first]) => match table(schema, name) {
                    Some(Some(to)) if has_alias || to.table == *name => Some(to.quoted()),
                    Some(Some(to)) => Some(format!("{to} {}", quote_identifier(name))),
                    _ => None,
                },
                [schema, name, column] => {
                    // MySQL 8.0 also qualifies the alias of a view with a database, so a name that is no table follows
                    // the route of its database.
                    let to = table(schema, name)
                        .map_or(self.homes.get(schema), |to| to.as_ref().map(|to| &to.schema));
                    to.map(|to| format!("{}.{}", TableName::new(to, name), quote_identifier(column)))
                }
                _ => None,
            };
            if let Some(replacement) = replacement {
                body.replace_range(tokens[first].start..tokens[last].end, &replacement);
            }
        }
        body
    }

    /// Returns a table or database that a stored program names, and that the same text would not reach from
    /// `target_schema`. A body is not rewritten, because a name in it can also be a column or a variable.
    pub(crate) fn misdirected_name(&self, program: &Definition, target_schema: &str) -> Option<TableName> {
        let mut moved = self.homes.iter().filter(|(schema, home)| schema != home);
        if let Some((schema, _)) = moved.find(|(schema, _)| mentions_database(&program.body, schema)) {
            return Some(TableName::schema_only(schema));
        }

        self.named_tables(program).into_iter().find_map(|(name, is_qualified)| {
            let target = self.tables.get(name)?.as_ref()?;
            let reached = if is_qualified { &name.schema } else { target_schema };
            (*target != TableName::new(reached, &name.table)).then(|| name.clone())
        })
    }

    /// Returns a table of a migrated database that a stored program names and the task excludes.
    pub(crate) fn excluded_table(&self, program: &Definition) -> Option<&TableName> {
        let mut names = self.named_tables(program).into_iter().map(|(name, _)| name);
        names.find(|name| self.tables.get(name) == Some(&None))
    }

    /// Returns the tables whose names occur in a program, each with whether its database is named too.
    fn named_tables(&self, program: &Definition) -> Vec<(&TableName, bool)> {
        let tokens = program.tokens();
        let home = &program.key.name.schema;
        let mut names: Vec<Vec<String>> = dotted_names(&tokens).into_iter().map(|name| name.parts).collect();
        // The strings of a program with EXECUTE can be dynamic SQL, so they are searched for names too.
        if tokens.iter().any(|token| token.is_word("EXECUTE")) {
            for text in tokens.iter().filter_map(Token::string_value) {
                let text = text.replace('`', "");
                let words = text.split(|c| !is_name_character(c) && c != '.');
                names.extend(words.map(|word| word.split('.').map(str::to_owned).collect()));
            }
        }

        let find = |schema: &str, table: &str| {
            let exact = self.tables.get_key_value(&TableName::new(schema, table)).map(|(name, _)| name);
            exact.or_else(|| self.spellings.get(&folded(schema, table)))
        };
        let resolve = |parts: &Vec<String>| match parts.as_slice() {
            [table] => Some((find(home, table)?, false)),
            [schema, table, ..] => Some((find(schema, table)?, true)),
            [] => None,
        };
        names.iter().filter_map(resolve).collect()
    }
}

/// Returns whether a table or a sequence follows these tokens of a printed view.
pub(crate) fn expects_table(before: &[Token<'_>]) -> bool {
    const KEYWORDS: [&str; 6] = ["FROM", "JOIN", "STRAIGHT_JOIN", "NEXTVAL", "LASTVAL", "SETVAL"];
    let previous = before.iter().rfind(|token| !token.is_punct('('));
    previous.is_some_and(|token| KEYWORDS.iter().any(|word| token.is_word(word)))
}
