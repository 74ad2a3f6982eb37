//! Checks the servers for a switch, and plans its changes. Nothing here writes to a server.
mod closing;
mod forced;
mod method;
mod opening;
mod privileges;
mod roles;
mod servers;
mod survey;
mod way_back;

use std::{collections::BTreeMap, time::Duration};

use dm_proto::{
    cutover::Risk,
    error::with_task,
    pb::{CutoverOptions, StopWrites},
    worker::{AssignedCutover, CheckCutoverResponse},
};
use dm_worker_core::context::Process;
use dm_worker_db::{
    connection::QueryTimeout,
    failure::Failure,
    problem::{Impact, Problem},
};
use dm_worker_objects::review_objects;
use futures::future::BoxFuture;

pub use self::{
    closing::{list, plan_closing},
    opening::plan_opening,
    survey::{Survey, read_logins_if_allowed},
};
use super::{
    hook::locate_hook,
    plan::Plan,
    topology::{Side, Topology},
};

const TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(300));

/// The result of the checks.
pub struct Checklist {
    pub checks: Vec<Problem>,
    pub plan: Plan,
    /// By server key.
    pub surveys: BTreeMap<String, Survey>,
}

/// Runs the checklist of `--dry-run`. A check that cannot be completed is a blocker.
pub fn check_cutover<'a>(
    process: &'a Process,
    assigned: &'a AssignedCutover,
) -> BoxFuture<'a, CheckCutoverResponse> {
    Box::pin(async move {
        let record = assigned.record.clone().unwrap_or_default();
        let checked = TIMEOUT.run("cannot check the servers", async {
            let topology = Topology::parse(assigned)?;
            let Checklist { checks, plan, .. } =
                Box::pin(Checklist::run(process, &topology, &Plan::parse(&record.plan)?, true)).await?;
            Ok(CheckCutoverResponse {
                checks: checks.into_iter().map(Into::into).collect(),
                servers: plan.to_wire(&topology),
                plan_digest: plan.digest(&topology),
            })
        });
        let mut response = checked.await.unwrap_or_else(|failure| CheckCutoverResponse {
            checks: vec![Problem::from_failure("servers", &failure).into()],
            ..Default::default()
        });
        let task = record.cutover.unwrap_or_default().task;
        response.checks.iter_mut().for_each(|check| check.advice = with_task(&check.advice, &task));
        response
    })
}

impl Checklist {
    /// Checks a switch that follows the `previous` plan. A dry run checks the way back even without `--reverse`.
    pub async fn run(
        process: &Process,
        topology: &Topology,
        previous: &Plan,
        is_dry_run: bool,
    ) -> Result<Self, Failure> {
        let uses_hook =
            process.settings.cutover_hook.is_some() || topology.options.stop_writes() == StopWrites::Hook;
        let plan = Plan { uses_hook, ..previous.successor(topology.cutover.id) };
        let mut list = Self { checks: vec![check_hook(process, uses_hook)], plan, surveys: BTreeMap::new() };
        if topology.options.force {
            Box::pin(forced::check_forced(topology, &mut list)).await?;
        } else {
            Box::pin(list.check_both_sides(topology)).await?;
            if is_dry_run || topology.options.reverse {
                Box::pin(way_back::check_way_back(topology, &mut list)).await?;
            }
        }
        const ORDER: [&str; 7] =
            ["servers", "objects", "privileges", "settings", "accounts", "hook", "reverse"];
        list.checks.sort_by_key(|check| ORDER.iter().position(|name| *name == check.name));
        list.checks.dedup();
        Ok(list)
    }

    async fn check_both_sides(&mut self, topology: &Topology) -> Result<(), Failure> {
        let Self { checks, plan, surveys } = self;
        // The new side's tables, accounts and events are derived from the old side's.
        for server in [topology.servers_of(Side::Old), topology.servers_of(Side::New)].concat() {
            let (link, mut survey) = Box::pin(Survey::read(server, topology, surveys)).await?;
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
        for channel in topology.channels() {
            let reviewed = review_objects(&channel.source, &channel.subtask, topology.tolerance()).await;
            for line in reviewed.unwrap_or_else(|failure| vec![Problem::from_failure("objects", &failure)]) {
                self.checks.push(Problem {
                    message: channel.name_hosts(&line.message),
                    advice: channel.name_hosts(&line.advice),
                    ..line
                });
            }
        }
        Ok(())
    }
}

/// Makes a warning block the switch, unless the operator has accepted `risk`.
fn unless_allowed(options: &CutoverOptions, risk: Risk, warning: Problem) -> Problem {
    if options.allows(risk) {
        return warning;
    }
    let advice = format!("{} To switch regardless, add `--allow {}`.", warning.advice, risk.name());
    Problem { impact: Impact::Blocker, advice, ..warning }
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
