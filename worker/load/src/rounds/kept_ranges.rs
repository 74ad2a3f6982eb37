//! Decides whether the copied ranges of a table remain valid through a DDL statement.
//!
//! A range is a claim about the values of the key's columns. Equal names and types before and after a statement do not
//! prove that claim, because the statement may have given a name to another column.
use std::sync::Arc;

use dm_schema::{
    Column, SqlMode, TableModel, TableName, TypeKind, column_name_after,
    ddl::{DdlKind, DdlStatement},
    keeps_values,
};
use dm_worker_core::{
    checkpoint::StoredTable,
    tables::{SchemaTracker, read_provenance},
    transaction::Statement,
    verification,
};
use dm_worker_db::failure::Failure;

use super::state::Rounds;
use crate::{attempt::Load, ledger::ranges::RangeKey};

impl Rounds<'_> {
    /// Resets the partly copied tables whose keys a statement may change, and marks the other partly copied tables that
    /// it alters for verification. The resets and the marks are stored before the statement runs, because nothing shows
    /// afterwards what it did.
    pub(super) async fn carry_ranges(
        &self,
        statement: &Statement,
        definitions: &SchemaTracker,
    ) -> Result<(), Failure> {
        let Load { context, ledger, .. } = *self.load;
        let divided = Vec::from_iter(
            ledger
                .lock()
                .incomplete()
                .filter(|(_, table)| table.ranges.is_divided())
                .map(|(name, _)| name.clone()),
        );

        let mut kept = Vec::new();
        for name in divided {
            let Some(alterations) = alterations_of(&name, &statement.statements, definitions) else {
                continue;
            };
            let before = definitions.get(&name).and_then(|stored| StoredTable::model(stored).ok());
            let key = ledger.lock().table_mut(&name)?.ranges.key.clone();
            let Some(next_key) =
                key.zip(before).and_then(|(key, before)| key_after(&key, &before, &alterations))
            else {
                self.reset_table(
                    &name,
                    "a DDL statement may change the values or the order of its key",
                    definitions,
                )
                .await?;
                continue;
            };

            let mut state = ledger.lock();
            let table = state.table_mut(&name)?;
            table.next_key = Some(Arc::new(next_key));
            if table.ranges.is_started {
                kept.push((name, table.entry.target()));
            }
        }
        if kept.is_empty() {
            return Ok(());
        }

        read_provenance(context).await?;
        let mut events = Vec::new();
        for (source, target) in &kept {
            let facts = definitions.table_facts(&context.status, source, target)?;
            events.push(verification::doubt_event(&facts, "DDL has changed it while it was being copied"));
        }
        verification::begin_events(context, &events).await.map(drop)
    }

    /// Stores the keys that [`Self::carry_ranges`] has derived. After a crash before that, the table is reset.
    pub(super) async fn adopt_next_keys(&self) -> Result<(), Failure> {
        let ledger = self.load.ledger;
        let mut changed = Vec::new();
        for (name, table) in &mut ledger.lock().tables {
            if let Some(key) = table.next_key.take().filter(|key| table.ranges.key.as_ref() != Some(key)) {
                table.ranges.key = Some(key);
                changed.push(name.clone());
            }
        }
        ledger.store_ranges(&changed).await
    }
}

/// Returns the statements with which an event redefines `table`, or `None` if it neither alters nor renames the table.
fn alterations_of<'s>(
    table: &TableName,
    parts: &'s [DdlStatement],
    definitions: &'s SchemaTracker,
) -> Option<Vec<&'s str>> {
    let mut found: Option<Vec<&str>> = None;
    for part in parts {
        // The rename that ends an online schema change executes its recorded statements.
        let swap = definitions.online_ddls().iter().find(|change| {
            part.new_name.is_some()
                && change.real_table() == *table
                && part.subject() == Some(&change.shadow_table())
        });
        if let Some(change) = swap {
            found
                .get_or_insert_default()
                .extend(change.statements.iter().map(|recorded| recorded.sql.as_str()));
        } else if part.subject() == Some(table) {
            match part.kind {
                DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex => {
                    found.get_or_insert_default().push(part.canonical())
                }
                DdlKind::RenameTable => {
                    found.get_or_insert_default();
                }
                _ => {}
            }
        }
    }
    found
}

/// Returns the key by which a table is divided after `alterations`, if it provably has the values and the order of `key`.
fn key_after(key: &RangeKey, before: &TableModel, alterations: &[&str]) -> Option<RangeKey> {
    let mut after = before.clone();
    for sql in alterations {
        after.apply_alter(sql, SqlMode::default()).ok()?;
    }

    let successor = |old: &Column| {
        let name =
            alterations.iter().try_fold(old.name.clone(), |name, sql| column_name_after(sql, &name))?;
        after.column(&name)
    };
    let is_kept = |old: &Column| successor(old).is_some_and(|new| keeps_values_and_order(old, new));

    let next = RangeKey::of(&after)?;
    let old_columns: Vec<&Column> =
        key.key.column_names().map(|name| before.column(name)).collect::<Option<_>>()?;
    let has_same_columns = old_columns
        .iter()
        .map(|old| Some(successor(old)?.name.as_str()))
        .eq(next.key.column_names().map(Some));

    // The values of a generated key column follow from other columns, so all columns must then keep their values.
    let keeps_inputs =
        !old_columns.iter().any(|old| old.is_generated()) || before.columns.iter().all(is_kept);

    // A new AUTO_INCREMENT column gets different values on the target, because each server numbers only the rows that
    // it has.
    let numbers_rows = after.columns.iter().any(|new| {
        new.auto_increment
            && !before.columns.iter().any(|old| old.auto_increment && successor(old) == Some(new))
    });

    let is_proven = has_same_columns
        && old_columns.iter().all(|old| is_kept(old))
        && keeps_inputs
        && !numbers_rows
        && next.key.is_ordered;
    is_proven.then_some(next)
}

fn keeps_values_and_order(old: &Column, new: &Column) -> bool {
    // The bounds of a range are literals, whose digits must be those of the binlog's values. Only integer and string
    // columns may therefore change their type.
    let has_same_literals = old.ty.kind.is_integer()
        || matches!(old.ty.kind, TypeKind::Char | TypeKind::VarChar | TypeKind::VarBinary)
        || old.ty == new.ty;
    keeps_values(old, new)
        && has_same_literals
        && old.charset == new.charset
        && old.collation == new.collation
        && old.generated == new.generated
        && old.expression.0 == new.expression.0
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_schema::TableDefaults;

    use super::*;

    fn keeps_ranges(clauses: &str) -> bool {
        let create = "CREATE TABLE t (id INT NOT NULL, s VARCHAR(9) NOT NULL, other INT NOT NULL, PRIMARY KEY (id, s)) \
                      DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci";
        let before =
            TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap();
        key_after(&RangeKey::of(&before).unwrap(), &before, &[&format!("ALTER TABLE t {clauses}")]).is_some()
    }

    #[test]
    fn widening_and_renaming_keep_the_ranges() {
        for clauses in [
            "MODIFY s VARCHAR(90) NOT NULL",
            "MODIFY id BIGINT NOT NULL",
            "RENAME COLUMN id TO number",
            "CHANGE id other INT NOT NULL, CHANGE other id INT NOT NULL",
            "DROP other, ADD KEY (s)",
            "ADD note TEXT FIRST",
        ] {
            assert!(keeps_ranges(clauses), "{clauses}");
        }
    }

    #[test]
    fn another_column_or_order_does_not() {
        for clauses in [
            "DROP PRIMARY KEY, CHANGE id old_id INT, CHANGE other id BIGINT NOT NULL, ADD PRIMARY KEY (id, s)",
            "DROP PRIMARY KEY, DROP id, ADD id INT NOT NULL DEFAULT 1, ADD PRIMARY KEY (id, s)",
            "DROP PRIMARY KEY, ADD PRIMARY KEY (s, id)",
            "MODIFY id TINYINT NOT NULL",
            "MODIFY id INT UNSIGNED NOT NULL",
            "MODIFY id INT NOT NULL AUTO_INCREMENT",
            "MODIFY s VARCHAR(9) COLLATE utf8mb4_bin NOT NULL",
            "CONVERT TO CHARACTER SET latin1",
        ] {
            assert!(!keeps_ranges(clauses), "{clauses}");
        }
    }
}
