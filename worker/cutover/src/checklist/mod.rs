//! Checks the servers for a switch, and plans its changes. Nothing here writes to a server.
mod closing;
mod privileges;
mod servers;
mod survey;
mod way_back;

use std::{collections::BTreeMap, time::Duration};

use dm_proto::{
    error::with_task,
    pb::StopWrites,
    worker::{AssignedCutover, CheckCutoverResponse},
};
use dm_worker_core::context::Process;
use dm_worker_db::{connection::QueryTimeout, failure::Failure, problem::Problem};
use dm_worker_objects::review_objects;
use futures::future::BoxFuture;

pub use self::{
    closing::plan_opening,
    survey::{StatementCounts, Survey},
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
        let mut plan = Plan {
            switch_id: topology.cutover.id,
            uses_hook: process.settings.cutover_hook.is_some()
                || topology.options.stop_writes() == StopWrites::Hook,
            idle_switch_id: previous.idle_switch_id,
            idle: previous.idle.clone(),
            ..Plan::default()
        };
        let (mut checks, mut surveys) = (Vec::new(), BTreeMap::new());
        // The new side's tables, accounts and events are derived from the old side's.
        for server in [topology.servers_of(Side::Old), topology.servers_of(Side::New)].concat() {
            let (link, mut survey) = Box::pin(Survey::read(server, topology, &surveys)).await?;
            let mut changes = closing::plan_closing(topology, &mut survey);
            match server.side {
                Side::Old => {
                    checks.extend(Box::pin(servers::check_old_server(&link, topology, &survey)).await?)
                }
                Side::New => plan_opening(&link, topology, &plan, &survey, &mut changes).await?,
            }
            checks.extend(privileges::check_switch(topology, &survey, &changes));
            plan.servers.insert(server.key.clone(), changes);
            surveys.insert(server.key.clone(), survey);
        }
        let mut list = Self { checks, plan, surveys };
        servers::compare_servers(topology, &mut list);
        closing::describe_closing(topology, &mut list);
        for channel in topology.channels() {
            let reviewed = review_objects(&channel.source, &channel.subtask).await;
            list.checks
                .extend(reviewed.unwrap_or_else(|failure| vec![Problem::from_failure("objects", &failure)]));
        }
        list.checks.push(check_hook(process, list.plan.uses_hook));
        if is_dry_run || topology.options.reverse {
            Box::pin(way_back::check_way_back(topology, &mut list)).await?;
        }
        const ORDER: [&str; 7] =
            ["servers", "objects", "privileges", "settings", "accounts", "hook", "reverse"];
        list.checks.sort_by_key(|check| ORDER.iter().position(|name| *name == check.name));
        list.checks.dedup();
        Ok(list)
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
