//! Creates the load's databases and tables on the target.
mod sequences;

use std::collections::HashSet;

use dm_binlog::Flavor;
use dm_dial::error_number::{ER_DBACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR};
use dm_failpoints::{Failpoint, hold_task};
use dm_proto::error::{Code, Scope};
use dm_schema::{Dialect, TableName, quote_identifier};
use dm_target::{Attachment, DdlClass, DdlObject, DdlPool, DdlStep, DdlTracking, Recovery, TargetError};
use dm_worker_core::{
    context::SubtaskContext,
    rules::Rules,
    tables::record_replaced_tables,
    translation::{self, DEFINITION_SESSION, target_definition},
};
use dm_worker_db::{catalog, failure::Failure};

use self::sequences::{has_sequence_default, sequences_unsupported_error};
use super::{
    deferrable_indexes::without_deferred_indexes,
    errors::{ddl_error, target_error},
    plan::{LoadPlan, LoadTable},
    ruled_tables::check_foreign_key_ends,
    target_queries::TARGET_SCAN_TIMEOUT,
};

/// The maximum number of statements that share one DDL record, and therefore its round trips and commits.
const MAX_BATCH_STATEMENTS: usize = 100;
const MAX_BATCH_BYTES: usize = 128 << 10;
/// For fewer tables, extra connections cost more than they save.
pub(crate) const MIN_POOLED_TABLES: usize = 100;
/// These errors report a missing privilege and not a bad definition, so they get no advice to create the table by hand.
const ACCESS_DENIED: [u16; 2] = [ER_DBACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR];

/// Creates the databases, sequences and tables that the target lacks, without their deferred indexes.
/// Existing tables are not changed.
///
/// `on_created` receives the number of tables, from the start of the plan, that exist so far.
pub(crate) async fn create_tables(
    context: &SubtaskContext,
    attachment: &Attachment,
    plan: &LoadPlan,
    rules: &Rules,
    on_created: impl Fn(usize) + Sync,
) -> Result<(), Failure> {
    let dialect = translation::definition_dialect(context.identity.flavor, &context.profile);
    let mut done = existing_objects(context, attachment, plan).await?;
    let missing: HashSet<&TableName> =
        plan.targets().into_iter().filter(|name| !done.contains(*name)).collect();
    let needs_pool = missing.len() >= MIN_POOLED_TABLES;

    if !missing.is_empty() {
        Box::pin(check_foreign_key_ends(context, rules, plan)).await?;
    }

    let mut sequences = Vec::new();
    if context.identity.flavor == Flavor::MariaDb && dialect.is_same_family() {
        sequences = sequences::build_steps(context, rules).await?;
    }

    let mut batcher = DdlBatcher {
        context,
        attachment,
        ordinal: 0,
        pool: DdlPool::default(),
        queued: Vec::new(),
        handled_tables: 0,
        on_created: &on_created,
    };

    for database in plan.databases.iter() {
        let source = TableName::schema_only(&database.source);
        let target = TableName::schema_only(&database.target);
        if done.insert(target.clone()) {
            let sql = accepted_definition(&database.create, &source, &target, rules, &dialect)?;
            batcher
                .add(target, sql.replacen("CREATE DATABASE ", "CREATE DATABASE IF NOT EXISTS ", 1))
                .await?;
        }
    }

    let mut is_first_table = true;
    for (plan_index, table) in plan.tables.iter().enumerate() {
        // The user has to create a table with extracted columns, so the load skips it.
        if !table.values.extracted.is_empty() {
            continue;
        }
        batcher.handled_tables = plan_index;
        if is_first_table {
            is_first_table = false;
            // Create the sequences before the first table, because a column default may use them.
            batcher.execute_steps(std::mem::take(&mut sequences)).await?;
            if needs_pool {
                batcher.open_pool().await?;
            }
        }
        if done.insert(table.target.clone()) {
            batcher.add(table.target.clone(), create_table_sql(table, rules, &dialect)?).await?;
        }
    }

    hold_task(Failpoint::LoadCreation).await;
    // If the plan has no table to create, the loop has not created the sequences.
    batcher.execute_steps(sequences).await?;
    batcher.flush().await?;
    on_created(plan.tables.len());
    batcher.pool.close().await;
    Ok(())
}

/// Returns the tables and databases that need no statement, because the target has them.
async fn existing_objects(
    context: &SubtaskContext,
    attachment: &Attachment,
    plan: &LoadPlan,
) -> Result<HashSet<TableName>, Failure> {
    // Even with IF NOT EXISTS, the target rejects a definition that it cannot parse, so a table that the user has
    // created in its place gets no statement.
    let tables = existing_target_tables(context, plan);
    // Even with IF NOT EXISTS, MySQL lets CREATE DATABASE wait for open transactions in that database, so an existing
    // database gets no statement either.
    let databases =
        async { if context.profile.mariadb { Ok(Vec::new()) } else { attachment.databases().await } };
    let (tables, databases) = tokio::join!(tables, databases);

    let mut existing = tables?;
    let databases = databases
        .map_err(|e| target_error(context, &e).context("cannot list the databases on the target"))?;
    existing.extend(databases.into_iter().map(TableName::schema_only));
    Ok(existing)
}

/// Returns the idempotent statement that creates a table without its deferred indexes.
fn create_table_sql(table: &LoadTable, rules: &Rules, dialect: &Dialect) -> Result<String, Failure> {
    let LoadTable { source, target, definition, .. } = table;
    if !dialect.is_same_family() && has_sequence_default(&definition.create, source) {
        return Err(sequences_unsupported_error(source, target));
    }

    let mut sql = accepted_definition(&definition.create, source, target, rules, dialect)?;
    if table.defers_indexes {
        sql = without_deferred_indexes(&sql, &rules.transform.rule_for(source).apply(table.model()));
    }
    Ok(sql.replacen("CREATE TABLE ", "CREATE TABLE IF NOT EXISTS ", 1))
}

/// Translates the definition of a table or a database. Fails if the target is known to reject the result.
fn accepted_definition(
    create: &str,
    source: &TableName,
    target: &TableName,
    rules: &Rules,
    dialect: &Dialect,
) -> Result<String, Failure> {
    let sql = target_definition(create, source, target, rules, dialect)?;
    if let Some(reason) = dialect.rejection_reason(&sql) {
        let failure =
            Failure::new(Code::DefinitionRejected, format!("cannot create {target} on the target: {reason}"));
        return Err(failure.scope(Scope::Downstream).workaround(create_manually_workaround(target)));
    }
    Ok(sql)
}

/// Returns the statements that prepare a session for DDL on a table or a database.
pub(crate) fn definition_session(object: &TableName) -> Vec<String> {
    // A replica with `replicate-do-db` filters DDL on tables by the default database, so select the table's database.
    let default_database = (!object.is_schema()).then(|| format!("USE {}", quote_identifier(&object.schema)));
    DEFINITION_SESSION.map(str::to_owned).into_iter().chain(default_database).collect()
}

/// Returns the plan's target tables that already exist.
async fn existing_target_tables(
    context: &SubtaskContext,
    plan: &LoadPlan,
) -> Result<HashSet<TableName>, Failure> {
    let message = "cannot list the tables on the target";
    let mut conn = context.target_connection.clone();
    let targets = plan.targets();
    TARGET_SCAN_TIMEOUT
        .query(message, catalog::existing_tables(&mut conn, &targets, context.profile.folds_names))
        .await
}

/// Returns the workaround for a table definition that the target rejects.
fn create_manually_workaround(table: &TableName) -> String {
    format!(
        "Create {table} on the target with a definition that the target supports, then run `resume-task`. \
         The load keeps an existing table."
    )
}

/// Executes `CREATE` statements, several per DDL record.
struct DdlBatcher<'a> {
    context: &'a SubtaskContext,
    attachment: &'a Attachment,
    ordinal: u32,
    pool: DdlPool,
    /// The queued idempotent statements, each with the object that it creates.
    queued: Vec<(TableName, String)>,
    /// The number of tables, from the start of the plan, that exist or are queued.
    handled_tables: usize,
    on_created: &'a (dyn Fn(usize) + Sync),
}

impl DdlBatcher<'_> {
    /// Executes the queued statements, which create the databases, then opens the extra connections for tables.
    async fn open_pool(&mut self) -> Result<(), Failure> {
        self.flush().await?;
        let opened = self.attachment.open_ddl_pool(&DEFINITION_SESSION.map(str::to_owned)).await;
        self.pool = opened.map_err(|e| target_error(self.context, &e))?;
        Ok(())
    }

    /// Queues the statement that creates `name`. If the batch is full, executes the batch first.
    async fn add(&mut self, name: TableName, sql: String) -> Result<(), Failure> {
        // A TiDB DDL job can be found again only if its statement has its own record, so TiDB gets one statement per
        // batch.
        let max_statements =
            if self.context.profile.ddl == DdlTracking::Jobs { 1 } else { MAX_BATCH_STATEMENTS };
        let bytes: usize = self.queued.iter().map(|(_, sql)| sql.len()).sum();
        // All statements of a batch share the default database of its first statement, so a table of another database
        // starts a new batch.
        let changes_database = self
            .queued
            .last()
            .is_some_and(|(last, _)| !name.is_schema() && (last.is_schema() || last.schema != name.schema));

        if changes_database || self.queued.len() >= max_statements || bytes + sql.len() > MAX_BATCH_BYTES {
            self.flush().await?;
        }
        self.queued.push((name, sql));
        Ok(())
    }

    /// Executes the queued statements, then passes the number of handled tables to the progress callback.
    async fn flush(&mut self) -> Result<(), Failure> {
        let (names, statements): (Vec<TableName>, Vec<String>) = self.queued.drain(..).unzip();
        let Some((first, more)) = statements.split_first() else { return Ok(()) };

        let step = DdlStep {
            txn: None,
            ordinal: 0,
            last: true,
            sql: first.clone().into_bytes(),
            class: DdlClass::Repeatable,
            objects: Vec::new(),
            session: definition_session(&names[0]),
            concurrent: false,
        };
        self.execute(step, more, &names).await?;

        let tables = Vec::from_iter(names.into_iter().filter(|name| !name.is_schema()));
        record_replaced_tables(self.context, &tables).await?;
        (self.on_created)(self.handled_tables);
        Ok(())
    }

    /// Executes each step separately, after the queued statements.
    async fn execute_steps(&mut self, steps: Vec<DdlStep>) -> Result<(), Failure> {
        for step in steps {
            self.flush().await?;
            let name = |o: &DdlObject| TableName::new(&o.schema, o.table.clone().unwrap_or_default());
            let names: Vec<TableName> = step.objects.iter().map(name).collect();
            self.execute(step, &[], &names).await?;
        }
        Ok(())
    }

    /// Executes `step` and the statements in `more` under one DDL record. `names` lists the object of each
    /// statement, for the error message.
    async fn execute(&mut self, step: DdlStep, more: &[String], names: &[TableName]) -> Result<(), Failure> {
        let context = self.context;
        let attachment = self.attachment;
        let step = DdlStep { ordinal: self.ordinal, ..step };
        self.ordinal += 1;

        // A server validates a foreign key against the related table only if that table exists already, so a batch with
        // a foreign key runs its statements in order instead of concurrently.
        let has_foreign_key = |sql: &str| sql.to_ascii_uppercase().contains("REFERENCES ");
        let in_order = has_foreign_key(&String::from_utf8_lossy(&step.sql))
            || more.iter().any(|sql| has_foreign_key(sql));
        let Err(error) = Box::pin(attachment.execute_pooled_ddl(step, more, &mut self.pool, in_order)).await
        else {
            return Ok(());
        };

        let name = names.get(attachment.rejected_statement()).or(names.first());
        let object = name.map(TableName::quoted).unwrap_or_default();
        let failure = ddl_error(context, &error, format!("cannot create {object} on the target"));
        let rejects_definition = error.recovery() == Recovery::Manual
            && matches!(&error, TargetError::Sql { code, .. } if !ACCESS_DENIED.contains(code));
        match name {
            Some(table) if rejects_definition && !table.is_schema() => {
                Err(failure.workaround(create_manually_workaround(table)))
            }
            _ => Err(failure),
        }
    }
}
