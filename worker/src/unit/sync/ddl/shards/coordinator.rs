//! A DDL of a table that becomes one with others at the target: when its turn comes, it is looked at together with all others, and what of
//! it the target needs now is executed. See `docs/decisions/019-shard-merge.md`.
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
    transaction::assembler::{Statement, Transaction},
    unit::sync::{
        apply_state::ApplyState,
        ddl::{
            plan::{DdlEvent, Plan},
            planning::{catalog_changes::no_effects, databases::if_absent},
            rule_runner::RuleRunner,
            session::source::SessionVariable,
            shards::decision::{Decided, Request, creates_table, in_turn, notes_of},
        },
        operators::pending::{Operators, find},
        shard_report::is_newer,
        tables::names::{lower, table_number},
    },
};

/// How often the target's table is looked at while a DDL waits: a person may have altered it by hand.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// What a decision was made of.
type Basis = (Vec<ShardGroup>, Option<String>);

/// Before the first event: from now on the others' DDL take this source's shards into account. A DDL at which the source stood
/// before is met again, unless it is applied.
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
    let stood = context.desired.borrow().as_ref().and_then(|d| d.shards.as_ref()?.turn.as_ref()?.ddl.clone());
    let open = stood.filter(|ddl| !executed.contains_text(&ddl.transaction));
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

    /// Leaves of the plan what the target needs now. False: the run is to end, and the transaction is met again.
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
        let agreed = self.wait_for_turn(&mut request, plan, transaction).await;
        // Others may have altered the target's table meanwhile.
        self.state.tables_mut().replace_of(&[lower(&request.target)], no_effects(txn));
        if !matches!(agreed, Ok(Coordination::Ready)) {
            // Others go first.
            request.asked.waits = true;
            self.state.publish_shards(Some(request.asked))?;
        }
        agreed
    }

    /// The shard and its table at the target, where a statement changes a merged one.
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
        let alone = plan.steps.iter().all(|step| matches!(step.objects.as_slice(), [one] if one == object));
        let known = statement.statements.iter().all(|part| kinds.contains(&part.kind));
        if !alone || !known || !self.state.catalog().is_merged(&target) {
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
            // As it is now: what has to be remembered of the statement needs a place.
            after = self.state.tables_mut().servers.at_source(&shard).await?;
            if let Some(after) = &mut after {
                after.merge.unchecked = true;
            }
        }
        if let (Some(after), Some(before)) = (&mut after, before) {
            // Also where a tool has made the table anew.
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
        let former = self.context.status.shard_ddl().filter(|ddl| ddl.transaction == txn.to_string());
        let asked = ShardDdl {
            transaction: txn.to_string(),
            round: former.map_or(1, |ddl| ddl.round + 1),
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
        Ok(Some(Request { shard, target, after, zone: zone.map(str::to_owned), asked }))
    }

    async fn wait_for_turn(
        &mut self,
        request: &mut Request,
        plan: &mut Plan,
        transaction: &Transaction,
    ) -> Result<Coordination, Failure> {
        let mut desired = self.context.desired.clone();
        let mut basis: Option<Basis> = None;
        self.state.publish_shards(Some(request.asked.clone()))?;
        loop {
            let turn = desired.borrow_and_update().as_ref().and_then(|d| d.shards.as_ref()?.turn.clone());
            let turn =
                turn.filter(|t| t.ddl.as_ref().is_some_and(|d| d.transaction == request.asked.transaction));
            if let Some(turn) = turn {
                let answers = turn.ddl.as_ref().is_some_and(|ddl| ddl.round == request.asked.round);
                if request.asked.waits {
                    let news = basis.as_ref().is_none_or(|(others, _)| *others != turn.others);
                    if news || turn.verdict() != ShardVerdict::ShardOpen {
                        self.ask_again(request)?;
                    }
                } else if turn.granted && answers && self.take_turn(request, plan, turn, &mut basis).await? {
                    return Ok(Coordination::Ready);
                }
            }
            let gtid = transaction.gtid.as_ref();
            let word = self.operators.refresh().and_then(|list| {
                [transaction.position(), &transaction.start].into_iter().find_map(|at| find(list, at, gtid))
            });
            if word.is_some() {
                let message = "an operator was set for a DDL that waits for other shards";
                return Err(Failure::new(Code::ShardOperator, message).next(Next::Retry));
            }
            tokio::select! {
                changed = desired.changed() => if changed.is_err() { return Ok(Coordination::Interrupted) },
                () = self.context.drain.cancelled() => return Ok(Coordination::Interrupted),
                () = tokio::time::sleep(LOOK_AGAIN), if request.asked.waits => {
                    let now = self.shown(request).await?;
                    if basis.as_ref().is_none_or(|(_, create)| *create != now) {
                        self.ask_again(request)?;
                    }
                }
            }
        }
    }

    fn ask_again(&mut self, request: &mut Request) -> Result<(), Failure> {
        let asked = &mut request.asked;
        (asked.round, asked.waits) = (asked.round + 1, false);
        asked.reason.clear();
        self.state.publish_shards(Some(asked.clone()))
    }

    async fn shown(&mut self, request: &Request) -> Result<Option<String>, Failure> {
        let create =
            self.state.tables_mut().servers.target.read_in(&request.target, request.zone.as_deref()).await?;
        Ok(create.map(|create| without_counter(&create)))
    }

    /// It is its turn: nobody else changes the target's table, nor the shards' definitions. False: it has to wait.
    async fn take_turn(
        &mut self,
        request: &mut Request,
        plan: &mut Plan,
        turn: ShardTurn,
        basis: &mut Option<Basis>,
    ) -> Result<bool, Failure> {
        let (ddl, verdict) = (request.asked.ddl.clone(), turn.verdict());
        if verdict != ShardVerdict::ShardOpen {
            warn!(shard = %request.shard, %ddl, verdict = verdict.as_str_name(), "a person has decided what becomes of a shard's DDL");
        }
        let why =
            match self.runner.run(self.state, |facts| in_turn(facts, request, &plan.steps, &turn)).await? {
                Decided::Runs(decision) => {
                    decision.enter(plan, request, self.state.catalog())?;
                    let now = plan.text();
                    info!(shard = %request.shard, %ddl, %now, "a shard's DDL has its turn");
                    return Ok(true);
                }
                Decided::Waits(why) => why,
            };
        let message = format!("{ddl} of {}: {why}", request.shard);
        if self.context.subtask.shard_mode == Some(ShardMode::Optimistic { strict: true }) {
            request.asked.reason = why;
            return Err(Failure::new(Code::ShardConflict, message));
        }
        warn!(%message, "a shard's DDL waits for others");
        (request.asked.waits, request.asked.reason) = (true, why);
        self.state.publish_shards(Some(request.asked.clone()))?;
        *basis = Some((turn.others, self.shown(request).await?));
        Ok(false)
    }
}
