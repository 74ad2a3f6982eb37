//! Waits for a shard DDL's turn. The leader grants the turn to one shard of a target table at a time. During
//! its turn, the statement is compared with all other shards and reduced to what the target needs.
use std::time::Duration;

use dm_proto::{
    config::ShardMode,
    error::{Code, shell_word},
    worker::{ErrorOperator, ShardTurn, ShardVerdict},
};
use dm_schema::{TableName, ddl::DdlStatement};
use dm_target::{DdlStep, TxnId, strip_auto_increment};
use dm_worker_core::{
    context::SubtaskContext,
    tables::table_number,
    transaction::{Transaction, find_operator},
    verification::{self, TableEvent},
};
use dm_worker_db::failure::{Failure, RetryPolicy};
use tracing::{info, warn};

use crate::{
    apply_state::ApplyState,
    ddl::{
        plan::{DdlEvent, Plan},
        planning::{catalog_changes::no_catalog_changes, databases::create_database_if_not_exists},
        rule_runner::RuleRunner,
        shards::{
            column_reset::reset_columns,
            conflict::{WaitAdvice, WaitReport, conflict_error},
            decision::{BlockedDdl, TurnOutcome, decide_shard_ddl},
            request::{AlteredShard, ShardDdlRequest, altered_shard, build_request, creates_table},
        },
    },
    pending_operators::PendingOperators,
};

/// How often a blocked statement rereads the target table, which the operator may have altered manually.
const TARGET_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// What was known when a statement was blocked. A change triggers a new decision.
struct Blocked {
    turn: ShardTurn,
    target_definition: Option<String>,
    /// Whether the decision has found that waiting cannot help.
    is_conflict: bool,
    /// The commands that end the wait, or `None` while the statement only waits for other sources to suspend their
    /// writes.
    advice: Option<WaitAdvice>,
}

/// The outcome of coordinating a DDL statement with the other shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coordination {
    /// The plan may be executed.
    Ready,
    /// The subtask is stopping. Its next attempt reads the transaction again.
    Interrupted,
}

/// Obtains the turn for one DDL statement from the leader.
pub(crate) struct ShardCoordinator<'s, 'a> {
    context: &'a SubtaskContext,
    state: &'s mut ApplyState<'a>,
    runner: &'s mut RuleRunner<'a>,
    operators: &'s PendingOperators<'a>,
}

impl<'s, 'a> ShardCoordinator<'s, 'a> {
    pub(crate) fn new(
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
    ///
    /// The `injected` steps of a binlog operator move into the plan if they alter the same table.
    pub(crate) async fn coordinate_shard_ddl(
        &mut self,
        plan: &mut Plan,
        event: DdlEvent<'_>,
        injected: &mut Vec<DdlStep>,
    ) -> Result<Coordination, Failure> {
        let DdlEvent { txn, transaction, statement } = event;
        if !self.state.catalog().merges_shards {
            return Ok(Coordination::Ready);
        }

        for step in plan.steps.iter_mut().filter(|s| s.objects.iter().all(|o| o.table.is_none())) {
            step.sql = create_database_if_not_exists(&step.sql);
        }

        let Some(tables) = altered_shard(self.state.catalog(), &plan.steps, &statement.statements)? else {
            return Ok(Coordination::Ready);
        };
        let ddl = plan.joined_sql();
        let alters_table = |step: &DdlStep| {
            plan.steps.iter().all(|own| own.objects == step.objects)
                && !creates_table(&String::from_utf8_lossy(&step.sql))
        };
        if injected.iter().all(alters_table) {
            plan.steps.splice(..0, std::mem::take(injected));
        }

        let request = build_request(self.context, self.state, tables, plan, ddl, txn).await?;
        self.coordinate(request, plan, txn, transaction).await
    }

    /// Waits for the shard's turn, as [`Self::coordinate_shard_ddl`] does, for the plan of a binlog operator with the
    /// statements `parts`. A plan without steps skips the event, which concerns the other shards only if the event has
    /// requested a turn before.
    pub(crate) async fn coordinate_operator(
        &mut self,
        plan: &mut Plan,
        parts: &[DdlStatement],
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<Coordination, Failure> {
        let open = self.context.status.shard_ddl().filter(|ddl| ddl.transaction == txn.to_string());

        // One command gives all sources the same statements, which may therefore name another source's shard. So the
        // shard of the event itself is preferred to the one that the statements name.
        let own = transaction.ddl.as_ref().map_or(&[][..], |ddl| &ddl.statements);
        let altered = |parts| altered_shard(self.state.catalog(), &plan.steps, parts);
        let tables = match altered(parts)? {
            Some(named) => Some(altered(own)?.unwrap_or(named)),
            None => None,
        };

        let (tables, ddl) = match (tables, open) {
            (Some(tables), _) => (tables, plan.joined_sql()),
            (None, Some(open)) if plan.steps.is_empty() => {
                let shard = TableName::new(open.schema, open.table);
                let target = TableName::new(open.target_schema, open.target_table);
                (AlteredShard { shard, target }, open.ddl)
            }
            (None, _) => return Ok(Coordination::Ready),
        };

        let mut request = build_request(self.context, self.state, tables, plan, ddl, txn).await?;
        if plan.steps.is_empty() {
            request.verdict = Some(ShardVerdict::ShardSkip);
        } else {
            request.replaced_sql = Some(Vec::from_iter(own.iter().map(DdlStatement::canonical)).join("; "));
            request.verdict = Some(ShardVerdict::ShardExec);
        }
        self.coordinate(request, plan, txn, transaction).await
    }

    /// Waits for the turn in which `request` can run, and updates `plan`.
    async fn coordinate(
        &mut self,
        mut request: ShardDdlRequest,
        plan: &mut Plan,
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<Coordination, Failure> {
        self.state.drain_table(table_number(&request.target)).await?;

        let outcome = self.wait_for_turn(&mut request, plan, transaction).await;
        // Discard the cached row writers, because other shards may have altered the target table during the
        // wait.
        self.state.tables_mut().apply_ddl_to_tables(&[request.target.folded()], no_catalog_changes(txn));

        if !matches!(outcome, Ok(Coordination::Ready)) {
            // Release the turn, so that other shards can continue.
            request.report.waits = true;
            request.report.pause_round = 0;
            self.state.publish_shards(Some(request.report))?;
        }
        outcome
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
        let wait = WaitReport::new(self.context, transaction, self.state.catalog().to_stored(None));
        let mut blocked: Option<Blocked> = None;
        let mut resume_serial = None;
        self.state.publish_shards(Some(request.report.clone()))?;

        loop {
            let (turn, serial) = {
                let desired = desired.borrow_and_update();
                let turn = desired.as_ref().and_then(|subtask| subtask.shards.as_ref()?.turn.clone());
                (turn, desired.as_ref().map(|subtask| subtask.resume_serial))
            };
            let is_resumed = serial != resume_serial;
            resume_serial = serial;

            self.check_for_new_operator(transaction)?;
            self.state.follow_pauses().await?;

            let turn =
                turn.filter(|t| t.ddl.as_ref().is_some_and(|d| d.transaction == request.report.transaction));
            if let Some(turn) = &turn {
                let is_current_round = turn.ddl.as_ref().is_some_and(|ddl| ddl.round == request.report.round);
                if request.report.waits {
                    let shards_changed = blocked.as_ref().is_none_or(|blocked| {
                        blocked.turn.others != turn.others
                            || blocked.turn.allows_staging != turn.allows_staging
                    });
                    if shards_changed || is_resumed || turn.verdict() != ShardVerdict::ShardOpen {
                        self.request_new_turn(request)?;
                    }
                } else if turn.granted && is_current_round {
                    blocked = self.take_turn(request, plan, turn, transaction).await?;
                    match &blocked {
                        None => return Ok(Coordination::Ready),
                        Some(blocked) => {
                            wait.show(&request.report, turn, blocked.advice.as_ref(), blocked.is_conflict)
                        }
                    }
                }
            }

            tokio::select! {
                changed = desired.changed() => if changed.is_err() { return Ok(Coordination::Interrupted) },
                () = self.context.drain.cancelled() => return Ok(Coordination::Interrupted),
                () = tokio::time::sleep(TARGET_POLL_INTERVAL), if request.report.waits => {
                    let current = self.read_target_definition(request).await?;
                    let unchanged = blocked.as_ref().filter(|blocked| blocked.target_definition == current);
                    // A deadlock counts only if it lasts, because a waiting source may be about to request a turn.
                    match (unchanged, &turn) {
                        (None, _) => self.request_new_turn(request)?,
                        (Some(blocked), Some(turn)) => {
                            let is_conflict = blocked.is_conflict || turn.deadlocked;
                            wait.show(&request.report, turn, blocked.advice.as_ref(), is_conflict);
                        }
                        (Some(_), None) => {}
                    }
                }
            }
        }
    }

    /// Fails with a retryable error if the transaction's binlog operator has changed since it was read.
    fn check_for_new_operator(&self, transaction: &Transaction) -> Result<(), Failure> {
        let operator_in = |list: &[ErrorOperator]| {
            let mut positions = [transaction.position(), &transaction.start].into_iter();
            positions
                .find_map(|at| find_operator(list, at, transaction.gtid.as_ref()))
                .map(|operator| operator.id)
        };
        let changed_list = self.operators.peek_changed();
        if changed_list.is_none_or(|list| operator_in(&list) == operator_in(self.operators.list())) {
            return Ok(());
        }

        let message = "restarting the subtask to apply the binlog operator that was set for a DDL statement waiting for \
                       other shards";
        Err(Failure::new(Code::ShardOperator, message).retry_policy(RetryPolicy::Retry))
    }

    /// Asks the leader again for permission to run a shard's blocked DDL statement.
    fn request_new_turn(&mut self, request: &mut ShardDdlRequest) -> Result<(), Failure> {
        let report = &mut request.report;
        report.round += 1;
        report.waits = false;
        report.reason.clear();
        self.state.publish_shards(Some(report.clone()))
    }

    /// Returns the merged table's `SHOW CREATE TABLE` without its AUTO_INCREMENT counter.
    async fn read_target_definition(&mut self, request: &ShardDdlRequest) -> Result<Option<String>, Failure> {
        let target = &mut self.state.tables_mut().servers.target;
        let create =
            target.read_definition_in_zone(&request.target, request.set_time_zone.as_deref()).await?;
        Ok(create.map(|create| strip_auto_increment(&create)))
    }

    /// Decides the statement, and resets the columns that the decision relies on.
    async fn decide(
        &mut self,
        request: &mut ShardDdlRequest,
        plan: &Plan,
        turn: &ShardTurn,
        transaction: &Transaction,
    ) -> Result<TurnOutcome, Failure> {
        loop {
            let outcome = self
                .runner
                .run(self.state, |facts| decide_shard_ddl(facts, request, &plan.steps, turn))
                .await?;
            let TurnOutcome::Execute(decision) = &outcome else { return Ok(outcome) };
            let is_reset =
                reset_columns(self.context, self.state, request, &decision.resets, plan, transaction).await?;
            if is_reset {
                return Ok(outcome);
            }

            // The next decision must do without a reset.
            request.allows_resets = false;
        }
    }

    /// Decides the statement during its turn, in which no other source changes the target table or the shard
    /// definitions. Returns `None` after updating the plan, unless the statement must wait for other shards or the
    /// operator. In strict optimistic mode, fails instead of waiting.
    async fn take_turn(
        &mut self,
        request: &mut ShardDdlRequest,
        plan: &mut Plan,
        turn: &ShardTurn,
        transaction: &Transaction,
    ) -> Result<Option<Blocked>, Failure> {
        let ddl = request.report.ddl.clone();
        let verdict = turn.verdict();
        if verdict != ShardVerdict::ShardOpen && request.verdict.is_none() {
            warn!(shard = %request.shard, %ddl, verdict = verdict.as_str_name(), "applying the operator's decision on a shard DDL");
            let action = if verdict == ShardVerdict::ShardSkip { "skipped" } else { "forced" };
            let reason = format!("a DDL statement of shard {} was {action}", request.shard);
            verification::begin_events(self.context, &[TableEvent::Risk(request.target.clone(), reason)])
                .await?;
        }

        let outcome = Box::pin(self.decide(request, plan, turn, transaction)).await?;
        let (is_conflict, advice) = match outcome {
            TurnOutcome::Execute(decision) => {
                if !decision.doubtful_columns.is_empty() {
                    let risk =
                        TableEvent::ColumnRisk(request.target.clone(), decision.doubtful_columns.clone());
                    verification::begin_events(self.context, &[risk]).await?;
                }

                decision.apply_to_plan(plan, request, self.state.catalog())?;
                let now = plan.joined_sql();
                info!(shard = %request.shard, %ddl, %now, "shard DDL is ready to execute");
                return Ok(None);
            }
            TurnOutcome::Pause(sources) => {
                let report = &mut request.report;
                if report.pause_round == 0 {
                    report.pause_round = report.round;
                }
                report.reason = format!(
                    "waiting until source {} suspends its writes to the table, which it does once it replicates; \
                     if it has stopped, run `dmctl resume-task {}`",
                    Vec::from_iter(sources).join(" and source "),
                    shell_word(&self.context.task)
                );
                info!(shard = %request.shard, %ddl, "shard DDL needs the other sources to suspend their writes");
                (false, None)
            }
            TurnOutcome::Blocked(BlockedDdl { reason, is_conflict, remedy }) => {
                let advice = WaitAdvice::new(self.context, transaction, &remedy);
                request.report.pause_round = 0;
                request.report.reason = format!("{reason}; {}", advice.text);
                let error = conflict_error(&request.report, turn);
                if self.context.subtask.shard_mode == Some(ShardMode::Optimistic { strict: true }) {
                    return Err(advice.apply_to(error));
                }
                warn!(reason = %error.error.message, is_conflict, "shard DDL is waiting for other shards");
                (is_conflict, Some(advice))
            }
        };

        // The definition is read during the turn, so that the change of the next source is noticed.
        let target_definition = self.read_target_definition(request).await?;
        request.report.waits = true;
        self.state.publish_shards(Some(request.report.clone()))?;
        Ok(Some(Blocked { turn: turn.clone(), target_definition, is_conflict, advice }))
    }
}
