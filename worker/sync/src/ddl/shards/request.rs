//! Builds a shard's request for the turn to change its target table.
use dm_proto::worker::{ShardDdl, ShardVerdict};
use dm_schema::{
    SqlMode, TableModel, TableName,
    ddl::{DdlKind, DdlStatement, parse},
};
use dm_target::{DdlStep, TxnId};
use dm_worker_core::{checkpoint::StoredTable, context::SubtaskContext, tables::SchemaTracker};
use dm_worker_db::failure::Failure;

use crate::{
    apply_state::ApplyState,
    ddl::{plan::Plan, session::source::SessionVariable},
    pending_operators::is_operator_step,
    shard_report::is_ahead_of_stream,
    shard_state::stored_merge_state,
};

/// A shard's DDL statement that awaits a decision.
pub(crate) struct ShardDdlRequest {
    pub shard: TableName,
    pub target: TableName,
    /// The shard's definition before the statement, unless it is unknown or newer than the stream.
    pub before: Option<StoredTable>,
    /// The shard's definition after the statement, if known.
    pub after: Option<StoredTable>,
    /// The SET statement for the time zone in which the statement's TIMESTAMP defaults are written.
    pub set_time_zone: Option<String>,
    /// The statement as it is reported to the leader.
    pub report: ShardDdl,
    /// The decision of a binlog operator, which overrides that of `unlock`.
    pub verdict: Option<ShardVerdict>,
    /// Whether a binlog operator has supplied statements.
    pub has_user_steps: bool,
    /// The statements of an event that a binlog operator replaces. The replacement may give existing rows other values.
    pub replaced_sql: Option<String>,
    /// Cleared once the old values of a column that is added again have proved impossible to reset.
    pub allows_resets: bool,
}

/// A source table, and the target table into which it is merged.
pub(crate) struct AlteredShard {
    pub shard: TableName,
    pub target: TableName,
}

/// Returns the shard and its target table, or `None` unless the `steps` of the statements `parts` create or alter
/// exactly one merged table.
pub(crate) fn altered_shard(
    catalog: &SchemaTracker,
    steps: &[DdlStep],
    parts: &[DdlStatement],
) -> Result<Option<AlteredShard>, Failure> {
    use DdlKind::{AlterTable, CreateIndex, CreateTable, CreateTableLike, DropIndex, RenameTable};
    let kinds = [AlterTable, CreateIndex, DropIndex, CreateTable, CreateTableLike, RenameTable];

    let Some(object) = steps.first().and_then(|step| step.objects.first()) else { return Ok(None) };
    let Some(table) = &object.table else { return Ok(None) };
    let target = TableName::new(&object.schema, table);

    let has_one_table = steps.iter().all(|step| matches!(step.objects.as_slice(), [one] if one == object));
    let is_supported = parts.iter().all(|part| kinds.contains(&part.kind));
    if !has_one_table || !is_supported || !catalog.is_merged(&target) {
        return Ok(None);
    }

    for name in parts.iter().filter_map(|part| part.subject()) {
        if catalog.rules.target_of(name)?.as_ref() == Some(&target) {
            return Ok(Some(AlteredShard { shard: name.clone(), target }));
        }
    }
    Ok(None)
}

/// Builds the request for the leader's permission to run `plan`. `ddl` is the text to report.
pub(crate) async fn build_request(
    context: &SubtaskContext,
    state: &mut ApplyState<'_>,
    AlteredShard { shard, target }: AlteredShard,
    plan: &Plan,
    ddl: String,
    txn: &TxnId,
) -> Result<ShardDdlRequest, Failure> {
    let has_user_steps = plan.steps.iter().any(|step| is_operator_step(step.ordinal));
    // A replaced event may have dropped the shard, or changed it in an unknown way. Its stored definition is then
    // unusable.
    let is_gone = has_user_steps
        && plan.pending.gone.contains(&(shard.schema.clone(), shard.table.clone()))
        && !plan.pending.after.iter().any(|t| t.name() == shard);
    let before = if is_gone { None } else { state.catalog().get(&shard).cloned() };

    let mut after = plan.pending.after.iter().find(|t| t.name() == shard).cloned().or_else(|| before.clone());
    if after.is_none()
        && !is_gone
        && !plan.steps.iter().any(|s| creates_table(&String::from_utf8_lossy(&s.sql)))
    {
        // The merge state is stored with a definition, so fall back to the source's current one.
        after = state.tables_mut().servers.source_definition(&shard).await?;
        if let Some(after) = &mut after {
            after.merge.unchecked = true;
        }
    }

    if let (Some(after), Some(before)) = (&mut after, &before) {
        // Keep the merge state even if an online schema change has recreated the table.
        after.merge.clone_from(&before.merge);
    }

    let (_, applied) = context.status.sync.positions();
    let executed = state.target().executed();
    let shape = match after.as_ref().filter(|after| !is_ahead_of_stream(after, &applied, &executed)) {
        Some(after) => {
            let standing =
                |model: TableModel| stored_merge_state(Some(after)).shape_while_waiting(&model, &ddl);
            after.model().map(standing).unwrap_or_default()
        }
        None => String::new(),
    };

    let previous = context.status.shard_ddl().filter(|ddl| ddl.transaction == txn.to_string());
    let report = ShardDdl {
        transaction: txn.to_string(),
        round: previous.map_or(1, |ddl| ddl.round + 1),
        schema: shard.schema.clone(),
        table: shard.table.clone(),
        target_schema: target.schema.clone(),
        target_table: target.table.clone(),
        ddl,
        shape,
        ..ShardDdl::default()
    };

    let zone = plan.steps.iter().find_map(|step| SessionVariable::TimeZone.find_statement(&step.session));
    Ok(ShardDdlRequest {
        shard,
        target,
        before: before.filter(|before| !is_ahead_of_stream(before, &applied, &executed)),
        after,
        allows_resets: true,
        set_time_zone: zone.map(str::to_owned),
        report,
        verdict: None,
        replaced_sql: None,
        has_user_steps,
    })
}

/// Returns whether the SQL is a CREATE TABLE statement.
pub(crate) fn creates_table(sql: &str) -> bool {
    let kinds = [DdlKind::CreateTable, DdlKind::CreateTableLike];
    parse(sql, SqlMode::default(), "").is_ok_and(|parts| parts.iter().any(|part| kinds.contains(&part.kind)))
}
