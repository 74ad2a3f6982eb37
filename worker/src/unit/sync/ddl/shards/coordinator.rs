//! Waits for a shard DDL's turn. The leader grants the turn to one shard of a target table at a time. During
//! its turn, the statement is compared with all other shards and reduced to what the target needs.
use std::time::Duration;

use dm_proto::{
    config::ShardMode,
    error::Code,
    worker::{ShardDdl, ShardGroup, ShardTurn, ShardVerdict},
};
use dm_schema::{TableModel, TableName, ddl::DdlKind};
use dm_target::{TxnId, strip_auto_increment};
use tracing::{info, warn};

use crate::{
    context::SubtaskContext,
    failure::{Failure, RetryPolicy},
    tables::names::{lowercase_name, table_number},
    transaction::{
        assembler::{Statement, Transaction},
        operators::find_operator,
    },
    unit::sync::{
        apply_state::ApplyState,
        ddl::{
            plan::{DdlEvent, Plan},
            planning::{catalog_changes::no_catalog_changes, databases::create_database_if_not_exists},
            rule_runner::RuleRunner,
            session::source::SessionVariable,
            shards::decision::{
                ShardDdlRequest, TurnOutcome, creates_table, decide_shard_ddl, stored_merge_state,
            },
        },
        operators::pending::PendingOperators,
        shard_report::is_ahead_of_stream,
    },
    verification::{self, TableEvent},
};

/// How often a blocked statement rereads the target table, which the operator may have altered manually.
const TARGET_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The other shards and the target's definition when a statement was blocked. A change to either triggers a
/// new decision.
type DecisionInputs = (Vec<ShardGroup>, Option<String>);

/// Reports this source's shards before the first event, so that the DDL of other sources takes them into
/// account. A statement that blocked the previous attempt is reported as waiting unless it has been applied.
pub async fn register_shards(context: &SubtaskContext, state: &mut ApplyState<'_>) -> Result<(), Failure> {
    if !state.catalog().merges_shards {
        return Ok(());
    }
    for name in state.tables_mut().source_catalog().list_tables().await? {
        if context.drain.is_cancelled() {
            return Ok(());
        }
        let target = state.catalog().rules.target_of(&name)?;
        if target.is_some_and(|t| state.catalog().is_merged(&t))
            && state.catalog().get(&name).is_none()
            && let Some(mut stored) = state.tables_mut().servers.source_definition(&name).await?
        {
            stored.merge.unchecked = true;
            state.tables_mut().tracker.insert(stored);
        }
    }
    state.stage_changed_definitions().await;
    let executed = state.target().executed();
    let previous_ddl =
        context.desired.borrow().as_ref().and_then(|d| d.shards.as_ref()?.turn.as_ref()?.ddl.clone());
    let open = previous_ddl.filter(|ddl| !executed.contains_text(&ddl.transaction));
    state.publish_shards(open.map(|ddl| ShardDdl { waits: true, ..ddl }))
}

/// The outcome of coordinating a DDL statement with the other shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coordination {
    /// The plan may be executed.
    Ready,
    /// The subtask is stopping. Its next attempt reads the transaction again.
    Interrupted,
}

/// Obtains the turn for one DDL statement from the leader.
pub struct ShardCoordinator<'s, 'a> {
    context: &'a SubtaskContext,
    state: &'s mut ApplyState<'a>,
    runner: &'s mut RuleRunner<'a>,
    operators: &'s PendingOperators<'a>,
}

impl<'s, 'a> ShardCoordinator<'s, 'a> {
    pub fn new(
        context: &'a SubtaskContext,
        state: &'s mut ApplyState<'a>,
        runner: &'s mut RuleRunner<'a>,
        operators: &'s PendingOperators<'a>,
    ) -> Self {
        Self { context, state, runner, operators }
    }

    /// Waits until the leader lets this shard change the merged target table, and reduces the plan to what
    /// that table needs. Does not wait if the statement changes no merged table. In a task that merges
    /// shards, also adds IF NOT EXISTS to CREATE DATABASE.
    pub async fn coordinate_shard_ddl(
        &mut self,
        plan: &mut Plan,
        event: DdlEvent<'_>,
    ) -> Result<Coordination, Failure> {
        let DdlEvent { txn, transaction, statement } = event;
        if !self.state.catalog().merges_shards {
            return Ok(Coordination::Ready);
        }
        for step in plan.steps.iter_mut().filter(|s| s.objects.iter().all(|o| o.table.is_none())) {
            step.sql = create_database_if_not_exists(&step.sql);
        }
        let Some(mut request) = self.build_request(plan, txn, statement).await? else {
            return Ok(Coordination::Ready);
        };
        self.state.drain_table(table_number(&request.target)).await?;
        let outcome = self.wait_for_turn(&mut request, plan, transaction).await;
        // Discard the cached row writers, because other shards may have altered the target table during the
        // wait.
        self.state
            .tables_mut()
            .apply_ddl_to_tables(&[lowercase_name(&request.target)], no_catalog_changes(txn));
        if !matches!(outcome, Ok(Coordination::Ready)) {
            // Release the turn, so that other shards can continue.
            request.report.waits = true;
            self.state.publish_shards(Some(request.report))?;
        }
        outcome
    }

    /// Builds the request for the leader's permission to run a shard's DDL. Returns `None` unless the plan
    /// creates or alters exactly one merged table.
    async fn build_request(
        &mut self,
        plan: &Plan,
        txn: &TxnId,
        statement: &Statement,
    ) -> Result<Option<ShardDdlRequest>, Failure> {
        use DdlKind::{AlterTable, CreateIndex, CreateTable, CreateTableLike, DropIndex, RenameTable};
        let kinds = [AlterTable, CreateIndex, DropIndex, CreateTable, CreateTableLike, RenameTable];
        let Some(object) = plan.steps.first().and_then(|step| step.objects.first()) else { return Ok(None) };
        let Some(table) = &object.table else { return Ok(None) };
        let target = TableName::new(&object.schema, table);
        let has_one_table =
            plan.steps.iter().all(|step| matches!(step.objects.as_slice(), [one] if one == object));
        let is_supported = statement.statements.iter().all(|part| kinds.contains(&part.kind));
        if !has_one_table || !is_supported || !self.state.catalog().is_merged(&target) {
            return Ok(None);
        }
        let mut shard = None;
        for name in statement.statements.iter().filter_map(|part| part.subject()) {
            if shard.is_none() && self.state.catalog().rules.target_of(name)?.as_ref() == Some(&target) {
                shard = Some(name.clone());
            }
        }
        let Some(shard) = shard else { return Ok(None) };
        let before = self.state.catalog().get(&shard).cloned();
        let mut after =
            plan.pending.after.iter().find(|t| t.name() == shard).cloned().or_else(|| before.clone());
        if after.is_none() && !plan.steps.iter().any(|s| creates_table(&String::from_utf8_lossy(&s.sql))) {
            // The merge state is stored with a definition, so fall back to the source's current one.
            after = self.state.tables_mut().servers.source_definition(&shard).await?;
            if let Some(after) = &mut after {
                after.merge.unchecked = true;
            }
        }
        if let (Some(after), Some(before)) = (&mut after, before) {
            // Keep the merge state even if an online schema change has recreated the table.
            after.merge = before.merge;
        }
        let (_, applied) = self.context.status.sync.positions();
        let executed = self.state.target().executed();
        let shape = match after.as_ref().filter(|after| !is_ahead_of_stream(after, &applied, &executed)) {
            Some(after) => {
                let standing = |model: TableModel| {
                    stored_merge_state(Some(after)).shape_while_waiting(&model, &plan.joined_sql())
                };
                after.model().map(standing).unwrap_or_default()
            }
            None => String::new(),
        };
        let previous = self.context.status.shard_ddl().filter(|ddl| ddl.transaction == txn.to_string());
        let report = ShardDdl {
            transaction: txn.to_string(),
            round: previous.map_or(1, |ddl| ddl.round + 1),
            schema: shard.schema.clone(),
            table: shard.table.clone(),
            target_schema: target.schema.clone(),
            target_table: target.table.clone(),
            ddl: plan.joined_sql(),
            shape,
            waits: false,
            reason: String::new(),
        };
        let zone = plan.steps.iter().find_map(|step| SessionVariable::TimeZone.find_statement(&step.session));
        Ok(Some(ShardDdlRequest { shard, target, after, set_time_zone: zone.map(str::to_owned), report }))
    }

    /// Requests turns (exclusive access to the merged table's definition) from the leader until the statement
    /// can run or the subtask stops, and updates `plan` with the SQL to run. Fails with a retryable error if
    /// a binlog operator is set for the statement in the meantime.
    async fn wait_for_turn(
        &mut self,
        request: &mut ShardDdlRequest,
        plan: &mut Plan,
        transaction: &Transaction,
    ) -> Result<Coordination, Failure> {
        let mut desired = self.context.desired.clone();
        let mut inputs: Option<DecisionInputs> = None;
        self.state.publish_shards(Some(request.report.clone()))?;
        loop {
            let turn = desired.borrow_and_update().as_ref().and_then(|d| d.shards.as_ref()?.turn.clone());
            let turn =
                turn.filter(|t| t.ddl.as_ref().is_some_and(|d| d.transaction == request.report.transaction));
            if let Some(turn) = turn {
                let is_current_round = turn.ddl.as_ref().is_some_and(|ddl| ddl.round == request.report.round);
                if request.report.waits {
                    let shards_changed = inputs.as_ref().is_none_or(|(others, _)| *others != turn.others);
                    if shards_changed || turn.verdict() != ShardVerdict::ShardOpen {
                        self.request_new_turn(request)?;
                    }
                } else if turn.granted
                    && is_current_round
                    && self.take_turn(request, plan, turn, &mut inputs).await?
                {
                    return Ok(Coordination::Ready);
                }
            }
            let gtid = transaction.gtid.as_ref();
            let has_operator = self.operators.peek_changed().is_some_and(|list| {
                [transaction.position(), &transaction.start]
                    .into_iter()
                    .any(|at| find_operator(&list, at, gtid).is_some())
            });
            if has_operator {
                let message = "restarting the subtask to apply the binlog operator that was set for a DDL statement \
                 waiting for other shards";
                return Err(Failure::new(Code::ShardOperator, message).retry_policy(RetryPolicy::Retry));
            }
            tokio::select! {
                changed = desired.changed() => if changed.is_err() { return Ok(Coordination::Interrupted) },
                () = self.context.drain.cancelled() => return Ok(Coordination::Interrupted),
                () = tokio::time::sleep(TARGET_POLL_INTERVAL), if request.report.waits => {
                    let current = self.read_target_definition(request).await?;
                    if inputs.as_ref().is_none_or(|(_, create)| *create != current) {
                        self.request_new_turn(request)?;
                    }
                }
            }
        }
    }

    /// Asks the leader again for permission to run a shard's blocked DDL statement.
    fn request_new_turn(&mut self, request: &mut ShardDdlRequest) -> Result<(), Failure> {
        let report = &mut request.report;
        (report.round, report.waits) = (report.round + 1, false);
        report.reason.clear();
        self.state.publish_shards(Some(report.clone()))
    }

    /// Returns the merged table's `SHOW CREATE TABLE` without its AUTO_INCREMENT counter.
    async fn read_target_definition(&mut self, request: &ShardDdlRequest) -> Result<Option<String>, Failure> {
        let create = self
            .state
            .tables_mut()
            .servers
            .target
            .read_definition_in_zone(&request.target, request.set_time_zone.as_deref())
            .await?;
        Ok(create.map(|create| strip_auto_increment(&create)))
    }

    /// Decides the statement during its turn, in which no other source changes the target table or the shard
    /// definitions. Returns `true` after updating the plan, or `false` if the statement must wait for other
    /// shards. In strict optimistic mode, fails instead of waiting.
    async fn take_turn(
        &mut self,
        request: &mut ShardDdlRequest,
        plan: &mut Plan,
        turn: ShardTurn,
        inputs: &mut Option<DecisionInputs>,
    ) -> Result<bool, Failure> {
        let (ddl, verdict) = (request.report.ddl.clone(), turn.verdict());
        if verdict != ShardVerdict::ShardOpen {
            warn!(shard = %request.shard, %ddl, verdict = verdict.as_str_name(), "applying the operator's decision on a shard DDL");
            let action = if verdict == ShardVerdict::ShardSkip { "skipped" } else { "forced" };
            let reason = format!("a DDL statement of shard {} was {action}", request.shard);
            verification::begin_events(self.context, &[TableEvent::Risk(request.target.clone(), reason)])
                .await?;
        }
        let reason = match self
            .runner
            .run(self.state, |facts| decide_shard_ddl(facts, request, &plan.steps, &turn))
            .await?
        {
            TurnOutcome::Execute(decision) => {
                decision.apply_to_plan(plan, request, self.state.catalog())?;
                let now = plan.joined_sql();
                info!(shard = %request.shard, %ddl, %now, "shard DDL is ready to execute");
                return Ok(true);
            }
            TurnOutcome::Wait(reason) => reason,
        };
        let message = format!("cannot apply {ddl} of shard {}: {reason}", request.shard);
        if self.context.subtask.shard_mode == Some(ShardMode::Optimistic { strict: true }) {
            request.report.reason = reason;
            return Err(Failure::new(Code::ShardConflict, message));
        }
        warn!(%message, "shard DDL is waiting for other shards");
        (request.report.waits, request.report.reason) = (true, reason);
        self.state.publish_shards(Some(request.report.clone()))?;
        *inputs = Some((turn.others, self.read_target_definition(request).await?));
        Ok(false)
    }
}
