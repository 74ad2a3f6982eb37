//! Checks the servers for a switch, and plans its changes. Nothing here writes to a server.
mod application;
mod cleanup;
mod closing;
mod consequences;
mod existing_tables;
mod forced;
mod left_behind;
mod method;
mod opening;
mod privileges;
mod reopening;
mod result;
mod roles;
mod servers;
mod settings;
mod survey;
mod table_behaviour;
mod transform;
mod usability;
mod way_back;

use std::{collections::BTreeMap, time::Duration};

use dm_proto::{
    pb::{CutoverStage, QueryCheck, StopWrites},
    worker::{AssignedCutover, CheckCutoverResponse, CheckItem},
};
use dm_worker_check::UNTRIED_STATEMENTS_ITEM;
use dm_worker_core::context::Process;
use dm_worker_db::{connection::QueryTimeout, failure::Failure, problem::Problem};
use dm_worker_objects::review_objects;
use futures::future::BoxFuture;

pub(crate) use self::{
    closing::plan_closing,
    opening::plan_opening,
    result::{Checklist, Occasion},
    survey::Survey,
};
use super::{
    hook::locate_hook,
    marks::read_marks,
    plan::Plan,
    topology::{Side, Topology},
};

/// Ends a checklist to which no server has responded for this long.
const TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(30));

/// The order of the lines, by their names.
const LINE_ORDER: [&str; 9] = [
    "servers",
    "objects",
    "privileges",
    "settings",
    "accounts",
    "application",
    "hook",
    "reverse",
    "conversion",
];

/// Runs the checklist of `--dry-run`. A check that cannot be completed is a blocker.
pub fn check_cutover<'a>(
    process: &'a Process,
    assigned: &'a AssignedCutover,
) -> BoxFuture<'a, CheckCutoverResponse> {
    Box::pin(async move {
        let record = assigned.record.clone().unwrap_or_default();
        let mut response = CheckCutoverResponse::default();
        if assigned.for_marks {
            response.marks = Some(Box::pin(read_marks(assigned)).await);
            return response;
        }

        let checked = TIMEOUT.run_while_progressing("cannot check the servers", async {
            let topology = Topology::parse(assigned)?;
            if let Some(request) = &assigned.queries {
                return Box::pin(check_queries(&topology, request)).await;
            }
            // The masters request an ended cutover for `--finish --force`, which leaves the servers as they are.
            if assigned.for_finish && topology.cutover.stage() == CutoverStage::CutoverFinished {
                let plan = Plan::parse(&record.plan)?;
                response.servers = Box::pin(reopening::describe_reopening(&topology, &plan)).await;
                return Ok(Vec::new());
            }
            if assigned.for_finish {
                return Ok(Box::pin(cleanup::describe_cleanup(&topology, &Plan::parse(&record.plan)?)).await);
            }

            let occasion = if assigned.before_copy { Occasion::BeforeCopy } else { Occasion::DryRun };
            let Checklist { checks, plan, .. } =
                Box::pin(Checklist::run(process, &topology, &Plan::parse(&record.plan)?, occasion)).await?;
            response.servers = plan.to_wire(&topology);
            response.plan_digest = plan.digest(&topology);
            Ok(checks)
        });

        let incomplete =
            |failure| vec![Problem { waits_for_copy: true, ..Problem::from_failure("servers", &failure) }];
        let checks = checked.await.unwrap_or_else(incomplete);

        let task = record.cutover.unwrap_or_default().task;
        let checks =
            checks.into_iter().map(|check| Problem { advice: check.advice.for_task(&task), ..check });
        if assigned.before_copy {
            response.items = checks.map(to_pre_check_item).collect();
        } else {
            response.checks = checks.map(Into::into).collect();
        }
        response
    })
}

/// Converts a line for `dmctl migrate`, which prints the statements of all lines together.
fn to_pre_check_item(mut line: Problem) -> CheckItem {
    if line.waits_for_copy {
        line.tolerate();
    }
    let flag_advice = if line.grants.is_empty() { line.advice.to_string() } else { line.advice.for_script() };
    let name = if line.name == UNTRIED_STATEMENTS_ITEM {
        line.name.clone()
    } else {
        format!("cutover_{}", line.name)
    };
    Problem { name, flag_advice, ..line }.into()
}

async fn check_queries(topology: &Topology, request: &QueryCheck) -> Result<Vec<Problem>, Failure> {
    let mut surveys = BTreeMap::new();
    for server in [topology.servers_of(Side::Old), topology.servers_of(Side::New)].concat() {
        let (_, survey) = Box::pin(Survey::read(server, topology, &surveys)).await?;
        surveys.insert(server.key.clone(), survey);
    }

    let list = Checklist { occasion: Occasion::DryRun, checks: Vec::new(), plan: Plan::default(), surveys };
    Box::pin(usability::check_usability(topology, &list, Some(request))).await
}

impl Checklist {
    /// Checks a switch that follows the `previous` plan. A dry run checks the way back even without `--reverse`.
    pub(crate) async fn run(
        process: &Process,
        topology: &Topology,
        previous: &Plan,
        occasion: Occasion,
    ) -> Result<Self, Failure> {
        let uses_hook =
            process.settings.cutover_hook.is_some() || topology.options.stop_writes() == StopWrites::Hook;
        let plan = Plan { uses_hook, ..previous.successor(topology.cutover.id) };
        let mut list =
            Self { occasion, checks: vec![check_hook(process, uses_hook)], plan, surveys: BTreeMap::new() };

        if topology.options.force {
            Box::pin(forced::check_forced(topology, &mut list)).await?;
        } else {
            Box::pin(list.check_both_sides(topology)).await?;
            match Box::pin(usability::check_usability(topology, &list, None)).await {
                Ok(lines) => list.checks.extend(lines),
                Err(failure) => list.checks.push(Problem::from_failure("objects", &failure)),
            }
            if occasion == Occasion::DryRun || topology.options.reverse {
                Box::pin(way_back::check_way_back(topology, &mut list)).await?;
            }
        }

        list.checks.sort_by_key(|check| LINE_ORDER.iter().position(|name| *name == check.name));
        list.checks.dedup();
        Ok(list)
    }

    async fn check_both_sides(&mut self, topology: &Topology) -> Result<(), Failure> {
        let Self { checks, plan, surveys, .. } = self;
        // The new side's tables, accounts and events are derived from the old side's, so the old side is read first.
        for server in [topology.servers_of(Side::Old), topology.servers_of(Side::New)].concat() {
            let (link, mut survey) = Box::pin(Survey::read(server, topology, surveys)).await?;
            // A refused switch prints the conversion too, which needs the FULLTEXT indexes for its warning.
            if self.occasion != Occasion::Switch
                || (topology.options.reverse && !survey.non_transactional.is_empty())
            {
                survey.read_behaviour(&link).await?;
            }

            let mut changes = plan_closing(topology, surveys, &mut survey);
            match server.side {
                Side::Old => checks
                    .extend(Box::pin(servers::check_old_server(&link, topology, &survey, &changes)).await?),
                Side::New => {
                    checks.extend(roles::check_role(&topology.options, server, &survey.info));
                    plan_opening(&link, topology, plan, surveys, &survey, &mut changes).await?;
                }
            }

            checks.extend(privileges::check_switch(topology, &survey, &changes));
            plan.servers.insert(server.key.clone(), changes);
            surveys.insert(server.key.clone(), survey);
        }

        servers::compare_servers(topology, self);
        closing::describe_closing(topology, self);
        consequences::describe_consequences(topology, self);
        left_behind::describe_left_behind(topology, self);
        self.checks
            .extend(transform::describe_conversion(topology).into_iter().map(Problem::shown_before_switch));
        // These lines are only warnings, and the switch itself needs only blockers.
        if self.occasion != Occasion::Switch {
            table_behaviour::describe_table_behaviour(topology, self).await;
        }

        for channel in topology.channels() {
            let reviewed = review_objects(&channel.source, &channel.subtask, topology.tolerance()).await;
            for line in reviewed.unwrap_or_else(|failure| vec![Problem::from_failure("objects", &failure)]) {
                self.checks.push(channel.adapt_line(line));
            }
        }
        Ok(())
    }
}

fn check_hook(process: &Process, uses_hook: bool) -> Problem {
    match locate_hook(&process.settings) {
        Ok(path) => {
            Problem::passed("hook", format!("worker {} will run {}", process.settings.name, path.display()))
        }
        Err(failure) if uses_hook => Problem::from_failure("hook", &failure),
        Err(_) => {
            Problem::passed("hook", "no `cutover-hook` is set, so the switch repoints no proxy or DNS name")
        }
    }
}
