//! Builds the target's form of a source statement: by the task's `transform`, then by its routes, then by the dialect.
use dm_schema::{
    SqlMode, TableModel, TableName,
    ddl::{DdlKind, DdlStatement},
    reshape::{ReshapeError, TableRule},
};
use dm_worker_core::{added::moves_partition, translation::translate};
use dm_worker_db::failure::Failure;

use super::table_change::TableChange;
use crate::ddl::{
    adapt::wider_columns::{keep_wider_columns, modifies_columns},
    facts::{Facts, RuleError},
    plan::PlanNote,
    transform::{
        failures::{rule_conflict, unproven_result},
        foreign_keys::check_new_foreign_keys,
        rows::find_row_difference,
    },
};

/// The author of a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Author {
    Source,
    /// The user, for `binlog replace` or `binlog inject`. Such a statement is meant for the target's table as it is, so
    /// only the routes and the dialect apply.
    Operator,
}

/// Builds the target's statements for one event.
pub(crate) struct TargetStatements<'a> {
    facts: &'a Facts<'a>,
    author: Author,
    /// The ALTER statements that have been built. The target's definition does not show them yet.
    alterations: Vec<String>,
    pub notes: Vec<PlanNote>,
}

impl<'a> TargetStatements<'a> {
    pub(crate) fn new(facts: &'a Facts<'a>, author: Author) -> Self {
        Self { facts, author, alterations: Vec::new(), notes: Vec::new() }
    }

    /// Returns whether [`Self::build`] may need the definitions of a statement's table. Most statements of a task
    /// without rules do not, so their definitions are not parsed.
    pub(crate) fn needs_definitions(&self, part: &DdlStatement) -> bool {
        !self.facts.catalog.rules.transform.config().is_empty() || modifies_columns(part)
    }

    /// Returns the SQL that the target executes for a statement on a table, or `None` if the statement changes only what
    /// the target's table lacks.
    pub(crate) fn build(&mut self, change: &TableChange<'_>) -> Result<Option<String>, RuleError> {
        let Some(reshaped) = self.reshape(change)? else { return Ok(None) };
        let sql = route_and_translate(self.facts, &reshaped)?;
        if reshaped.kind == DdlKind::AlterTable {
            self.alterations.push(sql.clone());
        }
        Ok(Some(sql))
    }

    /// Applies the rules to a statement, which keeps the source's names and dialect.
    pub(crate) fn reshape(&mut self, change: &TableChange<'_>) -> Result<Option<DdlStatement>, RuleError> {
        let part = change.part;
        let rules = &self.facts.catalog.rules;
        let (Author::Source, Some(subject)) = (self.author, part.subject()) else {
            return Ok(Some(part.clone()));
        };

        let rule = rules.transform.rule_for(subject);
        if !rule.is_identity() && is_void_creation(part) {
            // Applications repeat such a statement at every start, often with a definition that is long out of date.
            return Ok(None);
        }
        if let Some(reason) = find_row_difference(rules, change)? {
            return Err(unproven_result(rules, subject, &reason)?.into());
        }
        check_new_foreign_keys(self.facts, change)?;

        if modifies_columns(part)
            && let Some(on_target) = self.target_table(subject)?
        {
            let widened = keep_wider_columns(rule, rules.reversed_rule_of(subject)?, change, &on_target);
            self.notes.extend(widened.notes);
            if let Some(statement) = widened.statement {
                return Ok(Some(statement));
            }
        }

        // These statements define nothing themselves. Only the rules of their second table matter, which
        // `excluded_templates` and `find_row_difference` compare.
        if rule.is_identity() || part.kind == DdlKind::CreateTableLike || moves_partition(part) {
            return Ok(Some(part.clone()));
        }
        let created = self.created_table(rule, change)?;
        let after = created.as_ref().or(change.after.as_ref());
        match rule.rewrite_statement(part, change.before.as_ref(), after, change.strictness) {
            Ok(reshaped) => Ok(reshaped),
            Err(ReshapeError::Unproven(reason)) => Err(unproven_result(rules, subject, &reason)?.into()),
            Err(ReshapeError::ForbiddenChange(reason) | ReshapeError::InvalidRule(reason)) => {
                // The guard has passed the statement if the user has adapted the table's own rules to it.
                if rules.transform.entry_for(subject).is_some() {
                    return Err(unproven_result(rules, subject, &reason)?.into());
                }
                Err(rule_conflict(rules, subject, subject, &reason).into())
            }
        }
    }

    /// Returns the table that a CREATE TABLE defines with a collation to state, if it must not inherit the collation of
    /// the target's database. The user may have created that database.
    fn created_table(
        &self,
        rule: &TableRule,
        change: &TableChange<'_>,
    ) -> Result<Option<TableModel>, RuleError> {
        let (DdlKind::CreateTable, Some(conversion), Some(table)) =
            (change.part.kind, rule.charset(), &change.after)
        else {
            return Ok(None);
        };
        let Some(target) = self.facts.catalog.rules.target_of(&table.name)? else { return Ok(None) };
        let Some(database) = self.facts.target_database(&target.schema)? else { return Ok(None) };

        let is_binary = database.collation.ends_with("_bin");
        let is_converted = database.charset == "utf8mb4" && (is_binary || conversion.collation.is_none());
        let charset = table.charset.as_deref().unwrap_or(&database.charset);
        if is_converted || table.collation.is_some() || charset == "binary" {
            return Ok(None);
        }

        // Only the character set of the source's database is tracked. The conversion treats all default collations alike.
        let collation = format!("{charset}_{}", if is_binary { "bin" } else { "general_ci" });
        Ok(Some(TableModel {
            charset: Some(charset.to_owned()),
            collation: Some(collation),
            ..table.clone()
        }))
    }

    /// Returns the target table of `source` as the event's earlier statements leave it. Returns `None` for a merged
    /// table, whose types the shard coordinator decides.
    fn target_table(&self, source: &TableName) -> Result<Option<TableModel>, RuleError> {
        let catalog = self.facts.catalog;
        let Some(target) = catalog.rules.target_of(source)? else { return Ok(None) };
        if catalog.is_merged(&target) {
            return Ok(None);
        }

        let Some(mut model) = self.facts.target_table(&target)?.cloned() else { return Ok(None) };
        for sql in &self.alterations {
            // A statement that does not fit has been executed by an earlier attempt, so the model has its result.
            let mut altered = model.clone();
            if altered.apply_alter(sql, SqlMode::default()).is_ok() {
                model = altered;
            }
        }
        Ok(Some(model))
    }
}

/// Returns a statement to which the rules have been applied with the target's names and in the target's dialect.
pub(crate) fn route_and_translate(facts: &Facts<'_>, reshaped: &DdlStatement) -> Result<String, Failure> {
    Ok(translate(facts.dialect, &facts.catalog.rules.rewrite_for_target(reshaped)?))
}

/// Returns whether a normalised statement is a CREATE TABLE IF NOT EXISTS of a table that exists.
fn is_void_creation(part: &DdlStatement) -> bool {
    let creates = matches!(part.kind, DdlKind::CreateTable | DdlKind::CreateTableLike);
    creates && part.if_not_exists && !part.known_to_create
}
