//! The plan of a DDL event, and its steps.
use dm_proto::error::Code;
use dm_schema::{
    TableName,
    ddl::{DdlClass, DdlKind, DdlStatement},
};
use dm_target::{DdlObject, DdlStep, TxnId};
use dm_worker_core::{
    checkpoint::PendingDdl,
    tables::SchemaTracker,
    transaction::{Statement, Transaction, abbreviate_sql},
    verification::TableEvent,
};
use dm_worker_db::failure::Failure;
use tracing::{info, warn};

/// A parsed DDL statement with the transaction in which it is applied.
#[derive(Clone, Copy)]
pub(crate) struct DdlEvent<'a> {
    pub txn: &'a TxnId,
    pub transaction: &'a Transaction,
    pub statement: &'a Statement,
}

impl DdlEvent<'_> {
    /// Returns whether the transaction also has row events, as that of CREATE TABLE ... SELECT does.
    pub(crate) fn has_rows(&self) -> bool {
        !self.transaction.events.is_empty()
    }
}

/// The statements to execute on the target for one DDL event, and the resulting changes to the source's
/// definitions.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    /// The statements in execution order. The list is empty if the whole event is filtered out.
    pub steps: Vec<DdlStep>,
    /// The changes that take effect in the catalog once the steps have run.
    pub pending: PendingDdl,
    /// Whether the event advances an online schema change. Its state must be stored before any later event is
    /// applied.
    pub updates_online_change: bool,
    /// Whether the steps are the recorded statements of an online schema change, replayed at its cutover.
    pub is_cutover: bool,
    /// The target of the table that a shadow table replaces, even if no statement was recorded for it.
    pub swapped: Option<TableName>,
    pub notes: Vec<PlanNote>,
    /// Why the steps may give other rows than the source has. Only a task that heals its tables executes them then.
    pub doubt: Option<String>,
    /// The tables that the task verifies afterwards.
    pub suspicions: Vec<TableEvent>,
}

/// A log message about a difference between the source's statement and what the target executes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PlanNote {
    pub sql: String,
    pub text: String,
    /// Whether the difference may need the operator's attention.
    pub is_warning: bool,
}

/// Why a statement would give another result on the target than on the source, and what the user can do.
#[derive(Debug)]
pub(super) struct ResultMismatch {
    pub reason: String,
    pub advice: String,
}

impl PlanNote {
    /// Creates a note on the statement `sql` that is logged at the INFO level.
    pub(crate) fn info(sql: &str, text: impl Into<String>) -> Self {
        Self { sql: abbreviate_sql(sql), text: text.into(), is_warning: false }
    }

    /// Creates a note on the statement `sql` that is logged at the WARN level.
    pub(crate) fn warning(sql: &str, text: impl Into<String>) -> Self {
        Self { is_warning: true, ..Self::info(sql, text) }
    }
}

impl Plan {
    pub(crate) fn new(steps: Vec<DdlStep>, pending: PendingDdl) -> Self {
        Self {
            steps,
            pending,
            updates_online_change: false,
            is_cutover: false,
            notes: Vec::new(),
            swapped: None,
            doubt: None,
            suspicions: Vec::new(),
        }
    }

    /// Returns the SQL of all steps, separated by semicolons.
    pub(crate) fn joined_sql(&self) -> String {
        let text: Vec<_> = self.steps.iter().map(|s| String::from_utf8_lossy(&s.sql)).collect();
        text.join("; ")
    }

    /// Logs the plan's notes and removes them.
    pub(crate) fn log_notes(&mut self) {
        for PlanNote { sql, text, is_warning } in self.notes.drain(..) {
            if is_warning {
                warn!(ddl = %sql, "{text}");
            } else {
                info!(ddl = %sql, "{text}");
            }
        }
    }
}

/// Builds the failure for a statement that cannot be replicated. The pipeline adds its position and SQL.
pub(super) fn ddl_rejection(reason: &str) -> Failure {
    Failure::new(Code::DdlUnparseable, reason)
}

/// Stores the binlog position of a transaction in its pending catalog changes.
pub(crate) fn set_event_position(pending: &mut PendingDdl, transaction: &Transaction) {
    pending.file.clone_from(&transaction.start.file);
    pending.pos = transaction.start.pos;
    pending.statement_pos = Some(transaction.position().pos);
}

/// Builds the step that executes `sql`, the target's form of `part`, after the SET statements in `session`.
/// `ordinal` identifies the step within its transaction.
pub(super) fn new_step(
    txn: &TxnId,
    ordinal: usize,
    part: &DdlStatement,
    sql: String,
    objects: Vec<DdlObject>,
    session: Vec<String>,
) -> DdlStep {
    DdlStep {
        txn: Some(txn.clone()),
        ordinal: u32::try_from(ordinal).unwrap_or(u32::MAX),
        last: false,
        sql: sql.into_bytes(),
        class: recovery_class(part),
        objects,
        session,
        concurrent: can_run_concurrently(part),
    }
}

/// Returns how crash recovery treats a statement: by comparing definitions, by repeating it, or neither.
pub(super) fn recovery_class(part: &DdlStatement) -> dm_target::DdlClass {
    match part.class {
        DdlClass::Decidable => dm_target::DdlClass::Decidable,
        DdlClass::Repeatable => dm_target::DdlClass::Repeatable,
        DdlClass::Neither => dm_target::DdlClass::Neither,
    }
}

/// Returns the second of two steps that replace `first`. Its ordinal depends only on that of `first`, so that the record
/// of an executed step matches after a restart.
pub(super) fn second_step(first: &DdlStep, sql: String, class: dm_target::DdlClass) -> DdlStep {
    const SECOND_STEP_ORDINAL: u32 = 1 << 20;
    DdlStep { ordinal: first.ordinal | SECOND_STEP_ORDINAL, sql: sql.into_bytes(), class, ..first.clone() }
}

/// Returns the target table that a step changes.
pub(super) fn step_table(step: &DdlStep) -> Option<TableName> {
    let object = step.objects.first()?;
    Some(TableName::new(&object.schema, object.table.as_ref()?))
}

/// Returns the target tables and databases that a statement changes. These exclude the parent of a foreign
/// key and the template of CREATE TABLE ... LIKE.
pub(super) fn changed_objects(
    part: &DdlStatement,
    catalog: &SchemaTracker,
) -> Result<Vec<DdlObject>, Failure> {
    let new_name = part.new_name.as_ref().map(|new| &new.name);

    let mut objects = Vec::new();
    for name in part.subject().into_iter().chain(new_name) {
        let target = catalog.rules.target_of(name)?.unwrap_or_else(|| name.clone());
        let table = if target.is_schema() { None } else { Some(target.table) };
        objects.push(DdlObject { schema: target.schema, table });
    }
    Ok(objects)
}

/// Returns whether a statement affects only one existing table, so that other tables need not wait for it.
/// Creating a table or database is fast enough to block the stream.
fn can_run_concurrently(part: &DdlStatement) -> bool {
    use DdlKind::{AlterTable, CreateIndex, DropIndex, DropTable, TruncateTable};
    let kinds = [AlterTable, CreateIndex, DropIndex, DropTable, TruncateTable];
    kinds.contains(&part.kind) && part.tables.len() == 1 && part.new_name.is_none()
}
