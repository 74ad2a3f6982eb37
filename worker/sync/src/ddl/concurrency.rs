//! Decides whether a DDL statement can run concurrently with the row changes of other tables.
use dm_schema::{
    SqlMode, TableName,
    alter_table::{Added, AlterTable, IndexKind, Operation},
    ddl::DdlKind,
    lex::tokenize_or_empty,
};
use dm_worker_core::{
    checkpoint::{PendingDdl, StoredTable},
    context::SubtaskContext,
    rules::{OnlineDdlRole, Rules},
    tables::{SchemaTracker, TableRegistry},
    transaction::{Statement, Transaction},
};
use dm_worker_db::failure::Failure;

use super::{plan::Plan, tokens::is_any_keyword};

/// Returns the lower-case names of the target tables whose rows must wait for the plan, including tables
/// connected by foreign keys. Returns `None` if all tables must wait.
pub(super) async fn affected_tables(
    tables: &mut TableRegistry,
    plan: &Plan,
) -> Result<Option<Vec<TableName>>, Failure> {
    let is_single_table =
        !plan.steps.is_empty() && plan.steps.iter().all(|s| s.concurrent && !s.objects.is_empty());
    if !is_single_table {
        return Ok(None);
    }
    tables_of_plan(tables, plan).await
}

/// Returns the target tables whose cached definitions are outdated after a CREATE TABLE without foreign keys. Returns
/// `None` for any other plan, which outdates all.
pub(super) async fn tables_outdated_by_creation(
    tables: &mut TableRegistry,
    plan: &Plan,
) -> Result<Option<Vec<TableName>>, Failure> {
    let [step] = plan.steps.as_slice() else { return Ok(None) };
    let sql = String::from_utf8_lossy(&step.sql).to_ascii_uppercase();
    if !sql.starts_with("CREATE TABLE") || sql.contains("REFERENCES") || step.objects.is_empty() {
        return Ok(None);
    }
    Ok(tables_of_plan(tables, plan).await?.filter(|connected| connected.len() == 1))
}

async fn tables_of_plan(tables: &mut TableRegistry, plan: &Plan) -> Result<Option<Vec<TableName>>, Failure> {
    let mut targets = Vec::new();
    for object in plan.steps.iter().flat_map(|s| &s.objects) {
        let Some(table) = &object.table else { return Ok(None) };
        targets.push(TableName::new(&object.schema, table));
    }

    let connected = tables.connected_tables(&targets).await?;
    if changes_only_tables(&tables.tracker.rules, &connected, &plan.pending)? {
        Ok(Some(connected))
    } else {
        Ok(None)
    }
}

/// Returns whether a statement on one existing table is certain to leave all foreign keys as they are. A name or a string
/// that contains one of the keywords only costs time.
pub(super) fn keeps_foreign_keys(sql: &[u8]) -> bool {
    const KEYWORDS: [&str; 6] = ["FOREIGN", "REFERENCES", "CONSTRAINT", "RENAME", "ENGINE", "PARTITION"];
    const STARTS: [&str; 4] = ["ALTER TABLE", "CREATE INDEX", "CREATE UNIQUE INDEX", "TRUNCATE"];

    let sql = String::from_utf8_lossy(sql).to_ascii_uppercase();
    STARTS.iter().any(|start| sql.starts_with(start)) && !KEYWORDS.iter().any(|keyword| sql.contains(keyword))
}

/// Returns whether no part of a statement is replicated, regardless of the table definitions.
pub(super) fn is_excluded(rules: &Rules, statement: &Statement) -> Result<bool, Failure> {
    for part in &statement.statements {
        if matches!(part.kind, DdlKind::Skip(_)) {
            continue;
        }
        if part.tables.is_empty() {
            return Ok(false);
        }

        for name in part.tables.iter().chain(part.new_name.as_ref().map(|n| &n.name)) {
            let online = rules.online_ddl_role(name) != OnlineDdlRole::Ordinary;
            if online || rules.target_of(name)?.is_some() {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Returns whether every definition that `pending` changes belongs to a table that is routed to one of
/// `targets` or is not replicated.
fn changes_only_tables(rules: &Rules, targets: &[TableName], pending: &PendingDdl) -> Result<bool, Failure> {
    let gone = pending.gone.iter().map(|(schema, table)| TableName::new(schema, table));
    for name in pending.after.iter().map(StoredTable::name).chain(gone) {
        let waits = match rules.target_of(&name)? {
            Some(target) => targets.contains(&target.folded()),
            None => true,
        };
        if !waits && rules.online_ddl_role(&name) == OnlineDdlRole::Ordinary {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether the rows of the plan's own table may overtake it. A non-unique index changes the result of no row
/// change. If the target cannot build it online, the rows wait for the target's lock instead.
pub(super) fn allows_writes(
    context: &SubtaskContext,
    catalog: &SchemaTracker,
    plan: &Plan,
    transaction: &Transaction,
) -> bool {
    let [step] = plan.steps.as_slice() else { return false };
    // The later rows follow the source's statement, of which a filter, a swap or a merge may have left only this step.
    // So the source's statement must only add indexes too, and the task must not merge shards.
    let is_ordinary =
        !catalog.merges_shards && transaction.ddl.as_ref().is_some_and(|ddl| only_adds_indexes(&ddl.sql));
    is_ordinary
        && context.retry_hints.allows_writes_during_ddl()
        && only_adds_indexes(&String::from_utf8_lossy(&step.sql))
}

/// Returns whether a statement only adds non-unique indexes on columns, and asks for no lock.
fn only_adds_indexes(sql: &str) -> bool {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    let has_expression = tokens
        .windows(2)
        .any(|pair| (pair[0].is_punct('(') || pair[0].is_punct(',')) && pair[1].is_punct('('));
    let may_lock = tokens
        .iter()
        .any(|token| is_any_keyword(token, &["COPY", "SHARED", "EXCLUSIVE", "PARTITION", "PARTITIONING"]));
    if has_expression || may_lock {
        return false;
    }

    if let [create, index, ..] = tokens.as_slice()
        && create.is_word("CREATE")
    {
        return index.is_word("INDEX");
    }

    let Ok(alter) = AlterTable::from_tokens(&tokens) else { return false };
    // Any other clause, even an unknown one, may change the result of a row change.
    let is_harmless = |operation| {
        matches!(
            operation,
            Operation::Add(Added::Index(IndexKind::Plain)) | Operation::Algorithm | Operation::Lock
        )
    };
    alter.header.is_plain()
        && !alter.clauses.is_empty()
        && alter.clauses.iter().all(|clause| is_harmless(clause.operation))
}

#[cfg(test)]
mod tests {
    use super::{keeps_foreign_keys, only_adds_indexes};

    #[test]
    fn only_changes_of_columns_and_indexes_keep_the_foreign_keys() {
        for sql in ["ALTER TABLE d.t ADD COLUMN c INT", "create index i on d.t (c)", "TRUNCATE TABLE d.t"] {
            assert!(keeps_foreign_keys(sql.as_bytes()), "{sql}");
        }
        for sql in [
            "ALTER TABLE d.t ADD c INT /*!50000 references p (id) */",
            "ALTER TABLE d.t DROP FOREIGN KEY f",
            "ALTER TABLE d.t DROP CONSTRAINT f",
            "ALTER TABLE d.t ENGINE = MyISAM",
            "DROP TABLE d.t",
        ] {
            assert!(!keeps_foreign_keys(sql.as_bytes()), "{sql}");
        }
    }

    #[test]
    fn only_an_online_non_unique_index_admits_rows() {
        for sql in [
            "CREATE INDEX i ON d.t (a, b(3))",
            "ALTER TABLE `d`.`t` ADD KEY (a, b), ADD INDEX i (c), LOCK=NONE",
            "alter table t add key (a)",
        ] {
            assert!(only_adds_indexes(sql), "{sql}");
        }
        for clauses in [
            "ADD UNIQUE KEY (a)",
            "ADD FULLTEXT (a)",
            "ADD KEY (a), ADD b INT",
            "ADD KEY (a), ALGORITHM=COPY",
            "ADD KEY (b, (a + 1))",
            "ADD `key` INT",
            "",
        ] {
            assert!(!only_adds_indexes(&format!("ALTER TABLE d.t {clauses}")), "{clauses}");
        }
        assert!(!only_adds_indexes("CREATE UNIQUE INDEX i ON t (a)"));
    }
}
