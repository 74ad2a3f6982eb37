//! Applies a case's rules to a copy of one table, with the source server's own ALTER TABLE and INSERT ... SELECT.
//!
//! The copy is in a database that the task does not migrate, and the observer's session writes no binlog.
use std::sync::Arc;

use anyhow::Result;

use super::{
    columns::{PrintedColumn, converted_collation, holds_all_values},
    predictions::Cause,
    rules::{Rules, TableRules},
};
use crate::differential::snapshot::{Column, Definition, Observer, Property, Table, quote};

pub(in crate::differential) const SCRATCH_DATABASE: &str = "expected";
const DUPLICATE_ENTRY: u16 = 1062;
/// The copy has this collation in place of a named one that the source lacks. Both treat the grammar's values alike.
const SUBSTITUTE_COLLATION: &str = "utf8mb4_unicode_520_ci";

/// The result of the rules for one table.
#[derive(Clone)]
pub(super) enum RuleResult {
    Table(Table),
    /// No table is correct, so the task must stop. The text is the evidence.
    Impossible(Cause, String),
}

pub(super) struct ScratchCopy<'a> {
    pub server: &'a mut Observer,
    pub rules: &'a Rules,
    pub table_rules: &'a TableRules,
    /// The quoted name of the source's table.
    pub name: String,
    pub source: &'a Definition,
    /// The name of the copy in the scratch database.
    pub copy_name: String,
    /// Whether the copy already has the result for this definition. DDL is most of the cost of a case.
    pub is_created: bool,
}

impl ScratchCopy<'_> {
    pub(super) async fn apply_rules(&mut self) -> Result<RuleResult> {
        self.server.run("SET @observer_mode = @@sql_mode").await?;
        let collation = self.usable_collation().await?;
        let filled = self.alter_and_fill(collation.as_deref()).await;
        self.server.run("SET sql_mode = @observer_mode").await?;

        match filled {
            Ok(None) => Ok(RuleResult::Table(self.read(collation.as_deref()).await?)),
            Ok(Some(impossible)) => Ok(impossible),
            Err(error) => match error.downcast_ref() {
                Some(mysql_async::Error::Server(rejection)) => {
                    let is_collision = rejection.code == DUPLICATE_ENTRY;
                    let cause = if is_collision { Cause::KeysCollide } else { Cause::ResultRejected };
                    Ok(RuleResult::Impossible(cause, format!("{error:#}")))
                }
                _ => Err(error),
            },
        }
    }

    /// Returns the rule's collation, or its substitute.
    async fn usable_collation(&mut self) -> Result<Option<String>> {
        let Some(named) = &self.rules.collation else { return Ok(None) };
        let query = format!(
            "SELECT COLLATION_NAME FROM information_schema.COLLATIONS WHERE COLLATION_NAME = '{named}'"
        );
        let is_known = !self.server.column(&query).await?.is_empty();
        Ok(Some(if is_known { named } else { SUBSTITUTE_COLLATION }.to_owned()))
    }

    fn copy(&self) -> String {
        format!("{SCRATCH_DATABASE}.{}", self.copy_name)
    }

    async fn create(&mut self, collation: Option<&str>) -> Result<()> {
        let copy = self.copy();
        self.server.run(&format!("CREATE DATABASE IF NOT EXISTS {SCRATCH_DATABASE}")).await?;
        self.server
            .run(&format!("DROP TABLE IF EXISTS {copy}; CREATE TABLE {copy} LIKE {}", self.name))
            .await?;

        // Without strict mode, the server would shorten an index that becomes too long.
        self.server.run("SET sql_mode = 'STRICT_ALL_TABLES,ALLOW_INVALID_DATES'").await?;
        self.alter(self.structure_clauses()?).await?;
        if self.rules.converts_text {
            self.convert_text(collation).await?;
        }
        Ok(())
    }

    async fn alter_and_fill(&mut self, collation: Option<&str>) -> Result<Option<RuleResult>> {
        if self.is_created {
            let delete = format!("DELETE FROM {}", self.copy());
            self.server.run(&delete).await?;
        } else {
            self.create(collation).await?;
        }

        // The source's rows can have values that strict mode rejects, such as an ENUM's error value.
        self.server.run("SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'").await?;
        if let Some(impossible) = self.find_unconvertible_value().await? {
            return Ok(Some(impossible));
        }
        self.copy_rows().await?;
        Ok(None)
    }

    async fn alter(&mut self, clauses: Vec<String>) -> Result<()> {
        if clauses.is_empty() {
            return Ok(());
        }
        let statement = format!("ALTER TABLE {} {}", self.copy(), clauses.join(", "));
        self.server.run(&statement).await
    }

    /// Returns the clauses that exclude columns, widen types and add indexes.
    fn structure_clauses(&self) -> Result<Vec<String>> {
        let type_of = |column: &str| self.source.property(column, Property::Type);
        let excluded = &self.table_rules.excluded;
        let mut clauses = Vec::new();

        // Every target table is InnoDB, whose limits differ from those of the other engines.
        if !self.source.create.contains("ENGINE=InnoDB") {
            clauses.push("ENGINE = InnoDB ROW_FORMAT = DYNAMIC KEY_BLOCK_SIZE = 0".to_owned());
        }

        // DROP COLUMN alone would only remove the column from an index that has others.
        for index in &self.source.indexes {
            let parts = self.source.property(&format!("index {index}"), Property::Index).unwrap_or_default();
            if excluded.iter().any(|column| parts.contains(&format!(" {column}("))) {
                clauses.push(format!("DROP INDEX {}", quote(index)));
            }
        }
        for column in excluded.iter().filter(|column| type_of(column).is_some()) {
            clauses.push(format!("DROP COLUMN {}", quote(column)));
        }

        for (column, stated) in &self.table_rules.types {
            if type_of(column).is_some_and(|own| own != stated && holds_all_values(stated, own)) {
                let mut printed = PrintedColumn::find(&self.source.create, column)?;
                printed.column_type.clone_from(stated);
                clauses.push(printed.to_modify_clause());
            }
        }

        // An added index is absent while the source lacks one of its columns.
        for index in &self.table_rules.indexes {
            if index.columns.iter().all(|column| type_of(column).is_some()) {
                clauses.push(index.clause.clone());
            }
        }
        Ok(clauses)
    }

    /// Converts the text columns. CONVERT TO chooses their types, but gives them all one collation and damages the
    /// members of ENUM and SET. MODIFY therefore converts these before it, and sets the collations after it.
    async fn convert_text(&mut self, named: Option<&str>) -> Result<()> {
        let table_collation = self.source.property("", Property::Collation).unwrap_or_default();
        let table_collation = converted_collation(table_collation, named);
        let copy = self.copy();
        let create = self.server.show_create(&copy).await?;

        let mut preparation = Vec::new();
        let mut with_other_collation = Vec::new();
        for column in &self.source.columns {
            let Some(own) = self.source.property(&column.name, Property::Collation) else { continue };
            if self.table_rules.excluded.contains(&column.name) {
                continue;
            }
            if matches!(column.class.as_str(), "enum" | "set") {
                let mut printed = PrintedColumn::find(&create, &column.name)?;
                printed.set_utf8mb4_collation(&table_collation);
                preparation.push(printed.to_modify_clause());
            } else if own.starts_with("utf16") || own.starts_with("gb18030") {
                // CONVERT TO keeps the type, although two bytes of these can become three. It enlarges a type in ucs2.
                let mut printed = PrintedColumn::find(&create, &column.name)?;
                if printed.column_type.ends_with("text") {
                    printed.set_charset("ucs2");
                    preparation.push(printed.to_modify_clause());
                }
            }
            let collation = converted_collation(own, named);
            if collation != table_collation {
                with_other_collation.push((&column.name, collation));
            }
        }

        self.alter(preparation).await?;
        self.alter(vec![format!("CONVERT TO CHARACTER SET utf8mb4 COLLATE {table_collation}")]).await?;

        let create = self.server.show_create(&copy).await?;
        let mut clauses = Vec::new();
        for (column, collation) in with_other_collation {
            let mut printed = PrintedColumn::find(&create, column)?;
            printed.set_utf8mb4_collation(&collation);
            clauses.push(printed.to_modify_clause());
        }
        self.alter(clauses).await
    }

    /// Returns the user's choice for a column, if the rules convert its values from latin1.
    fn latin1_reading(&self, column: &str) -> Option<&str> {
        let is_latin1 = self.source.property(column, Property::Collation)?.starts_with("latin1_");
        let is_converted = self.rules.converts_text && is_latin1;
        is_converted.then(|| self.rules.latin1_choice(self.table_rules, column).unwrap_or("undecided"))
    }

    /// Returns the source's columns whose values are written to the target.
    fn copied_columns(&self) -> impl Iterator<Item = &Column> {
        let is_excluded = |name| self.table_rules.excluded.contains(name);
        self.source.columns.iter().filter(move |column| !column.generated && !is_excluded(&column.name))
    }

    fn selected_rows(&self) -> String {
        format!("FROM {} WHERE ({})", self.name, self.table_rules.condition.as_deref().unwrap_or("TRUE"))
    }

    /// Searches the selected rows for a latin1 value that contradicts the user's choice, or that needs one.
    async fn find_unconvertible_value(&mut self) -> Result<Option<RuleResult>> {
        let mut searches = Vec::new();
        for column in self.copied_columns().filter(|column| !matches!(column.class.as_str(), "enum" | "set"))
        {
            let name = quote(&column.name);
            // A server returns NULL, a prefix or question marks for invalid bytes, depending on its version.
            let is_utf8 = format!("HEX({}) <=> HEX({name})", bytes_as_utf8(&name));
            let is_ascii = format!("LENGTH(CONVERT({name} USING utf8mb4)) = LENGTH({name})");
            let (cause, condition) = match self.latin1_reading(&column.name) {
                Some("undecided") => (Cause::SuspectValue, format!("({is_utf8}) AND NOT ({is_ascii})")),
                Some("utf8") => (Cause::InvalidUtf8, format!("NOT ({is_utf8})")),
                _ => continue,
            };
            let query = format!("SELECT HEX({name}) {} AND {condition} LIMIT 1", self.selected_rows());
            searches.push((cause, name, query));
        }

        for (cause, name, query) in searches {
            if let Some(value) = self.server.column(&query).await?.first() {
                return Ok(Some(RuleResult::Impossible(cause, format!("{name} has X'{value}'"))));
            }
        }
        Ok(None)
    }

    async fn copy_rows(&mut self) -> Result<()> {
        let mut names = Vec::new();
        let mut values = Vec::new();
        for column in self.copied_columns() {
            let name = quote(&column.name);
            values.push(if matches!(column.class.as_str(), "enum" | "set") {
                // The label does not distinguish the error value from an empty member.
                format!("{name} + 0")
            } else if self.latin1_reading(&column.name) == Some("utf8") {
                bytes_as_utf8(&name)
            } else {
                name.clone()
            });
            names.push(name);
        }

        let insert = format!(
            "INSERT INTO {} ({}) SELECT {} {}",
            self.copy(),
            names.join(", "),
            values.join(", "),
            self.selected_rows()
        );
        self.server.run(&insert).await
    }

    /// Reads the copy, and adds what it cannot have: the foreign keys, and a collation that the server lacks.
    async fn read(&mut self, used_collation: Option<&str>) -> Result<Table> {
        let mut table = self.server.table(SCRATCH_DATABASE, &self.copy_name, SCRATCH_DATABASE).await?;
        let definition = Arc::make_mut(&mut table.definition);
        let named = self.rules.collation.as_deref();

        for (key, value) in &self.source.properties {
            if key.1 == Property::ForeignKey {
                definition.properties.insert(key.clone(), value.clone());
            } else if key.1 == Property::Collation
                && used_collation != named
                && definition.properties.contains_key(key)
            {
                definition.properties.insert(key.clone(), converted_collation(value, named));
            }
        }
        Ok(table)
    }
}

fn bytes_as_utf8(column: &str) -> String {
    format!("CONVERT(CONVERT({column} USING binary) USING utf8mb4)")
}
