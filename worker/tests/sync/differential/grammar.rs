//! Expands the rules of `grammar.txt` into statements that fit the tables the source has at that moment.
use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use dm_tests::Server;
use rand::{RngExt as _, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::snapshot::{Column, Definition, Snapshot, quote};

const DEFAULT_WEIGHT: u32 = 10;
/// How many alternatives of one rule are tried before the rule counts as not applicable.
const MAX_ATTEMPTS: usize = 6;
const SERVER_TAGS: [&str; 3] = ["my57", "my8", "maria"];

/// The weighted alternatives of each rule that one source version accepts.
pub(super) struct Grammar(BTreeMap<String, Vec<(u32, String)>>);

impl Grammar {
    /// Parses a grammar and keeps the alternatives that apply to the version `source`.
    pub(super) fn parse(text: &str, source: Server) -> Result<Self> {
        let tag = match source {
            Server::MySql57 => "my57",
            Server::MySql80 | Server::MySql84 | Server::MySql97 => "my8",
            Server::MariaDb105 | Server::MariaDb | Server::MariaDb118 => "maria",
        };
        let mut rules = BTreeMap::<String, Vec<(u32, String)>>::new();
        let mut rule = "";
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (mut weight, mut tags) = (DEFAULT_WEIGHT, Vec::new());
            let alternatives;
            if line.starts_with(' ') {
                let conditions;
                (conditions, alternatives) =
                    line.split_once(':').with_context(|| format!("no colon: {line}"))?;
                for word in conditions.split_whitespace() {
                    if SERVER_TAGS.contains(&word) {
                        tags.push(word);
                    } else {
                        weight = word.parse().with_context(|| format!("no weight or server: {line}"))?;
                    }
                }
            } else {
                (rule, alternatives) = line.split_once(" =").with_context(|| format!("no rule: {line}"))?;
                ensure!(rules.insert(rule.to_owned(), Vec::new()).is_none(), "{rule} is defined twice");
            }
            if tags.is_empty() || tags.contains(&tag) {
                let alternatives = alternatives.split(" | ").map(str::trim).filter(|text| !text.is_empty());
                let weighted =
                    alternatives.map(|text| (weight, if text == "-" { "" } else { text }.to_owned()));
                rules.entry(rule.to_owned()).or_default().extend(weighted);
            }
        }
        Ok(Self(rules))
    }
}

/// What the earlier parts of one statement have chosen.
#[derive(Clone, Default)]
struct Scope {
    table: Definition,
    /// The column that `$value` refers to.
    column: Option<Column>,
    /// The columns that `$values` refers to.
    inserted: Vec<Column>,
    remembered: BTreeMap<String, String>,
}

/// The random choices of one case.
pub(super) struct Generator<'a> {
    grammar: &'a Grammar,
    pub random: StdRng,
    serial: u32,
    scope: Scope,
}

impl<'a> Generator<'a> {
    pub(super) fn new(grammar: &'a Grammar, seed: u64) -> Self {
        Self { grammar, random: StdRng::seed_from_u64(seed), serial: 0, scope: Scope::default() }
    }

    /// Returns the script lines of one expansion of `rule`, or none if the source has no table that the rule fits.
    pub(super) fn lines(&mut self, rule: &str, source: &Snapshot) -> Result<Vec<String>> {
        self.scope = Scope::default();
        let text = self.expand_rule(rule, source)?.unwrap_or_default();
        Ok(text.split("&&").map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect())
    }

    /// Expands a random alternative of the rule. Returns `None` if no attempt fits the source's tables.
    fn expand_rule(&mut self, name: &str, source: &Snapshot) -> Result<Option<String>> {
        let grammar = self.grammar;
        let Some(alternatives) = grammar.0.get(name) else { bail!("the grammar has no rule {name}") };
        if alternatives.is_empty() {
            return Ok(None);
        }
        for _ in 0..MAX_ATTEMPTS {
            let (_, template) = alternatives.choose_weighted(&mut self.random, |(weight, _)| *weight)?;
            let before = self.scope.clone();
            if let Some(text) = self.expand(template, source)? {
                return Ok(Some(text));
            }
            self.scope = before;
        }
        Ok(None)
    }

    /// Expands every `$reference` in the template. Returns `None` if a required one does not fit the source's
    /// tables.
    fn expand(&mut self, template: &str, source: &Snapshot) -> Result<Option<String>> {
        let mut text = String::new();
        let mut rest = template;
        while let Some((literal, after)) = rest.split_once('$') {
            text.push_str(literal);
            let in_reference = |c: char| c.is_ascii_lowercase() || matches!(c, '_' | ':' | '/' | '@');
            let reference;
            (reference, rest) = after.split_at(after.find(|c| !in_reference(c)).unwrap_or(after.len()));
            if reference.is_empty() {
                text.push('$');
            } else if let Some(after) = rest.strip_prefix('?') {
                rest = after;
                if self.random.random_ratio(1, 4) {
                    text.push_str(&self.expand_reference(reference, source)?.unwrap_or_default());
                }
            } else {
                let Some(expansion) = self.expand_reference(reference, source)? else { return Ok(None) };
                text.push_str(&expansion);
            }
        }
        Ok(Some(text + rest))
    }

    /// Expands one reference. References with the same `@label` get the same text.
    fn expand_reference(&mut self, reference: &str, source: &Snapshot) -> Result<Option<String>> {
        let Some((name, label)) = reference.split_once('@') else {
            return self.expand_builtin(reference, source);
        };
        if let Some(text) = self.scope.remembered.get(label) {
            return Ok(Some(text.clone()));
        }
        let text = self.expand_builtin(name, source)?;
        self.scope.remembered.extend(text.clone().map(|text| (label.to_owned(), text)));
        Ok(text)
    }

    /// Expands a reference that depends on the source's tables, or else the rule of that name.
    fn expand_builtin(&mut self, reference: &str, source: &Snapshot) -> Result<Option<String>> {
        let (name, classes) = reference.split_once(':').unwrap_or((reference, ""));
        Ok(match name {
            "serial" => {
                self.serial += 1;
                Some(self.serial.to_string())
            }
            "table" | "other_table" => self.random_table(source, name == "table", |_| true),
            "numbered_table" => self.random_table(source, true, is_numbered),
            "new" => self.expand_rule("column_name", source)?.map(|name| {
                let column =
                    Column { name, class: classes.to_owned(), generated: false, read_as_utf8: false };
                self.scope.table.columns.push(column.clone());
                self.select_column(column)
            }),
            "column" | "numbered_column" => {
                let fits =
                    |c: &&Column| classes.is_empty() || classes.split('/').any(|class| class == c.class);
                let mut columns: Vec<Column> =
                    self.scope.table.columns.iter().filter(fits).cloned().collect();
                columns.retain(|column| name == "column" || is_numbered(&column.name));
                columns.choose(&mut self.random).map(|column| self.select_column(column.clone()))
            }
            "value" => match self.scope.column.clone() {
                Some(column) => self.random_value(&column, source)?,
                None => None,
            },
            "columns" => {
                let mut columns = self.scope.table.columns.clone();
                columns.retain(|column| !column.generated && self.random.random_ratio(9, 10));
                let names: Vec<String> = columns.iter().map(|column| quote(&column.name)).collect();
                self.scope.inserted = columns;
                Some(names.join(", "))
            }
            "values" => {
                let columns = self.scope.inserted.clone();
                let values: Result<Option<Vec<_>>> =
                    columns.iter().map(|c| self.random_value(c, source)).collect();
                values?.map(|values| values.join(", "))
            }
            "index" => self.scope.table.indexes.choose(&mut self.random).map(|name| quote(name)),
            "foreign_key" => self.scope.table.foreign_keys.choose(&mut self.random).cloned(),
            "check" => self.scope.table.checks.choose(&mut self.random).cloned(),
            "partition" => self.scope.table.partitions.choose(&mut self.random).cloned(),
            _ => self.expand_rule(name, source)?,
        })
    }

    /// Returns the name of a random table whose name `fits`. With `select`, later references use that table.
    fn random_table(&mut self, source: &Snapshot, select: bool, fits: fn(&str) -> bool) -> Option<String> {
        let tables: Vec<_> = source.tables.iter().filter(|((_, name), _)| fits(name)).collect();
        let ((database, name), table) = *tables.choose(&mut self.random)?;
        if select {
            self.scope.table = Definition::clone(&table.definition);
        }
        let name = self.randomly_quoted(name);
        // The session's default database is d1.
        Some(if database == "d1" && self.random.random_bool(0.5) {
            name
        } else {
            format!("{database}.{name}")
        })
    }

    /// Makes `$value` refer to the column, and returns its name.
    fn select_column(&mut self, column: Column) -> String {
        let name = self.randomly_quoted(&column.name);
        self.scope.column = Some(column);
        name
    }

    fn random_value(&mut self, column: &Column, source: &Snapshot) -> Result<Option<String>> {
        if self.random.random_ratio(1, 12) {
            return self.expand_rule("no_value", source);
        }
        self.expand_rule(&format!("{}_value", column.class), source)
    }

    fn randomly_quoted(&mut self, name: &str) -> String {
        let plain = name.chars().all(|c| c.is_alphanumeric() || c == '_');
        if plain && self.random.random_ratio(3, 4) { name.to_owned() } else { quote(name) }
    }
}

/// Returns whether the grammar has generated a name, so that no `transform` rule refers to it.
fn is_numbered(name: &str) -> bool {
    name.ends_with(|character: char| character.is_ascii_digit())
}
