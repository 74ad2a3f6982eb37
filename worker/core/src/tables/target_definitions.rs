//! Records the definitions of target tables as a task with `auto-repair` leaves them, and finds the changes of others.
use dm_schema::{TableModel, TableName, normalise_charset};
use dm_table_state::{Ledger, PrintedDefinition};
use dm_worker_db::failure::Failure;
use tracing::info;

use super::{
    concurrent_changes::{ObservedTable, OwnStatements},
    parse_definition,
    unexplained::unexplained_difference,
};
use crate::{
    checkpoint::StoredTable, context::SubtaskContext, rules::Rules, target_server::TargetCatalog,
    verification,
};

/// A target table, and its source's definition at the same position if that is known.
pub(super) type TrackedTable<'a> = (TableName, Option<&'a StoredTable>);

/// Parses a definition from the target, and makes its collations explicit. Whether the target prints a default
/// collation depends on the table's history, so equal tables could otherwise look different.
pub fn parse_printed(
    context: &SubtaskContext,
    create: &str,
    name: &TableName,
) -> Result<TableModel, Failure> {
    let default_of = |charset: &Option<String>| {
        let mut defaults = context.profile.default_collations.iter();
        let (_, collation) = defaults.find(|(known, _)| Some(normalise_charset(known)) == *charset)?;
        Some(collation.replace("utf8_", "utf8mb3_"))
    };

    let mut model = TargetCatalog::new(context).with_server_defaults(parse_definition(create, name)?);
    model.collation = model.collation.take().or_else(|| default_of(&model.charset));
    for column in &mut model.columns {
        column.collation = column.collation.take().or_else(|| default_of(&column.charset));
    }
    Ok(model)
}

/// Prepares a definition from the target for comparisons.
pub fn printed_definition(context: &SubtaskContext, create: &str, name: &TableName) -> PrintedDefinition {
    PrintedDefinition::new(
        create,
        parse_printed(context, create, name).ok().as_ref(),
        &context.profile.version,
    )
}

/// Compares the definition `create` of a table with the ledger's record. Returns false if it is unknown whether the
/// worker or another client has made that definition.
pub fn compare_definition(
    context: &SubtaskContext,
    ledger: &mut Ledger,
    (table, tracked): &TrackedTable<'_>,
    create: Option<&str>,
) -> bool {
    let Some(create) = create else {
        ledger.forget_table_definition(table);
        return true;
    };
    let find_difference = |tracked: &StoredTable| match Rules::for_attempt(context) {
        Ok(rules) => unexplained_difference(tracked, create, &rules, &context.profile),
        Err(failure) => Some(failure.message_with_cause()),
    };
    let unexplained = tracked.map(|tracked| move || find_difference(tracked));
    ledger.compare_definition(table, &printed_definition(context, create, table), unexplained)
}

/// Marks the changes that others have made to `tables`. Returns false if that cannot be decided for one of them.
pub async fn check_definitions(
    context: &SubtaskContext,
    tables: &[TrackedTable<'_>],
) -> Result<bool, Failure> {
    let names = Vec::from_iter(tables.iter().map(|(table, _)| table.clone()));
    let found = TargetCatalog::new(context).read_definitions(&names).await?;
    verification::update_and_save(context, |ledger| compare_all(context, ledger, tables, &found)).await
}

/// Statements of the worker whose resulting definitions are not recorded yet.
#[derive(Default)]
pub struct Alteration {
    tables: Vec<TableName>,
    before: Vec<ObservedTable>,
    statements: OwnStatements,
}

impl Alteration {
    /// Works like [`check_definitions`] before the worker changes `tables`.
    pub async fn begin(context: &SubtaskContext, tables: &[TrackedTable<'_>]) -> Result<Self, Failure> {
        let names = Vec::from_iter(tables.iter().map(|(table, _)| table.clone()));
        if names.is_empty() {
            return Ok(Self::default());
        }

        let heals = context.subtask.diff.auto_repair;
        let found =
            if heals { TargetCatalog::new(context).read_definitions(&names).await? } else { Vec::new() };

        let begin = |ledger: &mut Ledger| {
            // Recording the result would adopt the parts of an unknown definition that may be the user's. The tables
            // are therefore tracked only if all their definitions are known, and their records are invalidated
            // otherwise.
            if heals && compare_all(context, ledger, tables, &found) {
                for table in &names {
                    ledger.begin_alteration(table);
                }
                names.clone()
            } else {
                for table in &names {
                    ledger.invalidate_definition(table);
                }
                Vec::new()
            }
        };
        let tables = verification::update_and_save(context, begin).await?;

        let before = tables.iter().zip(&found).filter_map(|(table, create)| observe(context, table, create));
        Ok(Self { before: before.collect(), tables, statements: OwnStatements::default() })
    }

    /// Declares a statement that the worker runs on the tables.
    pub fn add_statement(&mut self, sql: &str) {
        if !self.tables.is_empty() {
            self.statements.add(sql);
        }
    }

    /// Records the definitions that the statements have left, and marks what others have changed meanwhile.
    pub async fn finish(self, context: &SubtaskContext) -> Result<(), Failure> {
        if self.tables.is_empty() {
            return Ok(());
        }

        let found = TargetCatalog::new(context).read_definitions(&self.tables).await?;
        let mut changes = Vec::new();
        for (table, create) in self.tables.iter().zip(&found) {
            if let Some(after) = observe(context, table, create)
                && let Some(change) = self.statements.concurrent_change(&self.before, &after)
            {
                changes.push((table, change));
            }
        }

        let finish = |ledger: &mut Ledger| {
            record_all(context, ledger, &self.tables, &found);
            for (table, change) in changes {
                info!(%table, change, "a table has changed in more than the replicated statement");
                ledger.mark_foreign_definition(table, change);
            }
        };
        verification::update_and_save(context, finish).await
    }
}

/// Returns `None` for a missing table, and for a definition that healing could not parse and compare either.
fn observe(context: &SubtaskContext, table: &TableName, create: &Option<String>) -> Option<ObservedTable> {
    let create = create.as_ref()?;
    Some(ObservedTable::new(parse_printed(context, create, table).ok()?, create))
}

/// Records the definitions of tables that the worker has just created or dropped.
pub async fn record_replaced_tables(context: &SubtaskContext, tables: &[TableName]) -> Result<(), Failure> {
    if !context.subtask.diff.auto_repair || tables.is_empty() {
        return Ok(());
    }

    let found = TargetCatalog::new(context).read_definitions(tables).await?;
    let replace = |ledger: &mut Ledger| {
        for table in tables {
            ledger.forget_table_definition(table);
        }
        record_all(context, ledger, tables, &found);
    };
    verification::update_and_save(context, replace).await
}

fn record_all(context: &SubtaskContext, ledger: &mut Ledger, tables: &[TableName], found: &[Option<String>]) {
    for (table, create) in tables.iter().zip(found) {
        match create {
            Some(create) => ledger.record_definition(table, &printed_definition(context, create, table)),
            None => ledger.forget_table_definition(table),
        }
    }
}

fn compare_all(
    context: &SubtaskContext,
    ledger: &mut Ledger,
    tables: &[TrackedTable<'_>],
    found: &[Option<String>],
) -> bool {
    let mut are_known = true;
    for (table, create) in tables.iter().zip(found) {
        are_known &= compare_definition(context, ledger, table, create.as_deref());
    }
    are_known
}
