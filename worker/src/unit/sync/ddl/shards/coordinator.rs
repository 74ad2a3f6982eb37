//! Waits for a shard DDL's turn. The leader grants the turn to one shard of a target table at a time. During
//! its turn, the statement is compared with all other shards and reduced to what the target needs.
use std::time::Duration;

use dm_proto::{
    config::ShardMode,
    error::Code,
    worker::{ShardDdl, ShardGroup, ShardTurn, ShardVerdict},
};
use dm_schema::{TableModel, TableName, ddl::DdlKind};
use dm_target::{TxnId, without_counter};
use tracing::{info, warn};

use crate::{
    context::SubtaskContext,
    failure::{Failure, Next},
    tables::names::{lower, table_number},
    transaction::{
        assembler::{Statement, Transaction},
        operators::find,
    },
    unit::sync::{
        apply_state::ApplyState,
        ddl::{
            plan::{DdlEvent, Plan},
            planning::{catalog_changes::no_effects, databases::if_absent},
            rule_runner::RuleRunner,
            session::source::SessionVariable,
            shards::decision::{Decided, Request, creates_table, in_turn, notes_of},
        },
        operators::pending::Operators,
        shard_report::is_newer,
    },
};

/// How often a blocked statement rereads the target table, which the operator may have altered manually.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// The other shards and the target's definition when a statement was blocked. A change to either triggers a
/// new decision.
type Basis = (Vec<ShardGroup>, Option<String>);

/// Reports this source's shards before the first event, so that the DDL of other sources takes them into
/// account. A statement that blocked the previous attempt is reported as waiting unless it has been applied.
pub async fn register_shards(context: &SubtaskContext, state: &mut ApplyState<'_>) -> Result<(), Failure> {
    if !state.catalog().merges_shards {
        return Ok(());
    }
    for name in state.tables_mut().source().tables().await? {
        if context.drain.is_cancelled() {
            return Ok(());
        }
        let target = state.catalog().rules.target_of(&name)?;
        if target.is_some_and(|t| state.catalog().is_merged(&t))
            && state.catalog().get(&name).is_none()
            && let Some(mut stored) = state.tables_mut().servers.at_source(&name).await?
        {
            stored.merge.unchecked = true;
            state.tables_mut().catalog.insert(stored);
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
    operators: &'s mut Operators<'a>,
}

impl<'s, 'a> ShardCoordinator<'s, 'a> {
    pub fn new(
        context: &'a SubtaskContext,
        state: &'s mut ApplyState<'a>,
        runner: &'s mut RuleRunner<'a>,
        operators: &'s mut Operators<'a>,
    ) -> Self {
        Self { context, state, runner, operators }
    }

    /// Waits for the statement's turn, and reduces the plan to what the merged target table needs. Returns at
    /// once if the statement changes no merged table.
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
            step.sql = if_absent(&step.sql);
        }
        let Some(mut request) = self.request(plan, txn, statement).await? else {
            return Ok(Coordination::Ready);
        };
        self.state.drain_table(table_number(&request.target)).await?;
        let outcome = self.wait_for_turn(&mut request, plan, transaction).await;
        // Discard the cached row writers, because other shards may have altered the target table during the
        // wait.
        self.state.tables_mut().replace_of(&[lower(&request.target)], no_effects(txn));
        if !matches!(outcome, Ok(Coordination::Ready)) {
            // Release the turn, so that other shards can continue.
            request.asked.waits = true;
            self.state.publish_shards(Some(request.asked))?;
        }
        outcome
    }

    /// Builds the request for a turn. Returns `None` unless the plan creates or alters exactly one merged
    /// table.
    async fn request(
        &mut self,
        plan: &Plan,
        txn: &TxnId,
        statement: &Statement,
    ) -> Result<Option<Request>, Failure> {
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
            after = self.state.tables_mut().servers.at_source(&shard).await?;
            if let Some(after) = &mut after {
                after.merge.unchecked = true;
            }
        }
        if let (Some(after), Some(before)) = (&mut after, before) {
            // Keep the merge state even if an online schema change has recreated the table.
            after.merge = before.merge;
        }
        let (_, applied) = self.context.status.sync.places();
        let executed = self.state.target().executed();
        let shape = match after.as_ref().filter(|after| !is_newer(after, &applied, &executed)) {
            Some(after) => {
                let standing = |model: TableModel| notes_of(Some(after)).standing(&model, &plan.text());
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
            ddl: plan.text(),
            shape,
            waits: false,
            reason: String::new(),
        };
        let zone = plan.steps.iter().find_map(|step| SessionVariable::TimeZone.find_statement(&step.session));
        Ok(Some(Request { shard, target, after, zone: zone.map(str::to_owned), asked: report }))
    }

    /// Requests turns from the leader until the statement can run or the subtask stops. Fails with a
    /// retryable error if a binlog operator is set for the statement in the meantime.
    async fn wait_for_turn(
        &mut self,
        request: &mut Request,
        plan: &mut Plan,
        transaction: &Transaction,
    ) -> Result<Coordination, Failure> {
        let mut desired = self.context.desired.clone();
        let mut inputs: Option<Basis> = None;
        self.state.publish_shards(Some(request.asked.clone()))?;
        loop {
            let turn = desired.borrow_and_update().as_ref().and_then(|d| d.shards.as_ref()?.turn.clone());
            let turn =
                turn.filter(|t| t.ddl.as_ref().is_some_and(|d| d.transaction == request.asked.transaction));
            if let Some(turn) = turn {
                let is_current_round = turn.ddl.as_ref().is_some_and(|ddl| ddl.round == request.asked.round);
                if request.asked.waits {
                    let shards_changed = inputs.as_ref().is_none_or(|(others, _)| *others != turn.others);
                    if shards_changed || turn.verdict() != ShardVerdict::ShardOpen {
                        self.ask_again(request)?;
                    }
                } else if turn.granted
                    && is_current_round
                    && self.take_turn(request, plan, turn, &mut inputs).await?
                {
                    return Ok(Coordination::Ready);
                }
            }
            let gtid = transaction.gtid.as_ref();
            let operator = self.operators.refresh().and_then(|list| {
                [transaction.position(), &transaction.start].into_iter().find_map(|at| find(list, at, gtid))
            });
            if operator.is_some() {
                let message = "restarting the subtask to apply the binlog operator that was set for a DDL statement \
                 waiting for other shards";
                return Err(Failure::new(Code::ShardOperator, message).next(Next::Retry));
            }
            tokio::select! {
                changed = desired.changed() => if changed.is_err() { return Ok(Coordination::Interrupted) },
                () = self.context.drain.cancelled() => return Ok(Coordination::Interrupted),
                () = tokio::time::sleep(LOOK_AGAIN), if request.asked.waits => {
                    let current = self.shown(request).await?;
                    if inputs.as_ref().is_none_or(|(_, create)| *create != current) {
                        self.ask_again(request)?;
                    }
                }
            }
        }
    }

    /// Asks the leader for another turn for a blocked statement.
    fn ask_again(&mut self, request: &mut Request) -> Result<(), Failure> {
        let report = &mut request.asked;
        (report.round, report.waits) = (report.round + 1, false);
        report.reason.clear();
        self.state.publish_shards(Some(report.clone()))
    }

    /// Returns the merged table's `SHOW CREATE TABLE` without its AUTO_INCREMENT counter.
    async fn shown(&mut self, request: &Request) -> Result<Option<String>, Failure> {
        let create =
            self.state.tables_mut().servers.target.read_in(&request.target, request.zone.as_deref()).await?;
        Ok(create.map(|create| without_counter(&create)))
    }

    /// Decides the statement during its turn, in which no other source changes the target table or the shard
    /// definitions. Returns `true` after updating the plan, or `false` if the statement must wait for other
    /// shards.
    async fn take_turn(
        &mut self,
        request: &mut Request,
        plan: &mut Plan,
        turn: ShardTurn,
        inputs: &mut Option<Basis>,
    ) -> Result<bool, Failure> {
        let (ddl, verdict) = (request.asked.ddl.clone(), turn.verdict());
        if verdict != ShardVerdict::ShardOpen {
            warn!(shard = %request.shard, %ddl, verdict = verdict.as_str_name(), "applying the operator's decision on a shard DDL");
        }
        let reason =
            match self.runner.run(self.state, |facts| in_turn(facts, request, &plan.steps, &turn)).await? {
                Decided::Runs(decision) => {
                    decision.enter(plan, request, self.state.catalog())?;
                    let now = plan.text();
                    info!(shard = %request.shard, %ddl, %now, "shard DDL is ready to execute");
                    return Ok(true);
                }
                Decided::Waits(reason) => reason,
            };
        let message = format!("cannot apply {ddl} of shard {}: {reason}", request.shard);
        if self.context.subtask.shard_mode == Some(ShardMode::Optimistic { strict: true }) {
            request.asked.reason = reason;
            return Err(Failure::new(Code::ShardConflict, message));
        }
        warn!(%message, "shard DDL is waiting for other shards");
        (request.asked.waits, request.asked.reason) = (true, reason);
        self.state.publish_shards(Some(request.asked.clone()))?;
        *inputs = Some((turn.others, self.shown(request).await?));
        Ok(false)
    }
}
