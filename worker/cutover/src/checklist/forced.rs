//! The checklist of `--back --force`, which reopens the sources from the stored plan and needs no target.
use dm_proto::cutover::Risk;
use dm_worker_db::{failure::Failure, problem::Problem, server::ServerInfo};

use super::{
    reopening::{Reopening, plan_reopening},
    result::{Checklist, unless_allowed},
    roles::check_role,
};
use crate::{
    applied::describe_applied,
    gate::{Link, check_user_locks},
    names::format_list,
    plan::ServerPlan,
    topology::{Side, TARGET, Topology},
};

pub(super) async fn check_forced(
    topology: &Topology,
    Checklist { checks, plan, .. }: &mut Checklist,
) -> Result<(), Failure> {
    for server in topology.servers_of(Side::Old) {
        checks.push(match ServerInfo::at(&server.endpoint, server.scope()).await {
            Err(failure) if failure.server_error.is_none() => Problem::passed(
                "servers",
                format!("{server} does not respond, and will be closed if it returns"),
            ),
            _ => {
                let message = format!("{server} responds, so a forced switch could lose writes needlessly");
                let line =
                    Problem::warning("servers", message, "Run `dmctl cutover --back`, which loses nothing.");
                unless_allowed(&topology.options, Risk::LiveTarget, line)
            }
        });

        let position = plan.opened.get(TARGET).and_then(|opened| opened.position.clone());
        plan.servers
            .insert(server.key.clone(), ServerPlan { position, is_abandoned: true, ..ServerPlan::default() });
    }

    for server in topology.servers_of(Side::New) {
        let (link, info) = Link::open(server).await?;
        checks.extend(check_role(&topology.options, server, &info));
        checks.extend(check_user_locks(server, &info));

        let Reopening { changes, past_events: past } = plan_reopening(&link, &info, topology, plan).await?;
        if !past.is_empty() {
            let names = format_list(past.iter().map(|event| &event.name));
            let message = format!(
                "these one-time events fell due after the switch, and stay disabled on {server}: {names}"
            );
            checks.push(Problem::warning("objects", message, "Enable those that have not run."));
        }

        if !changes.unlock.is_empty() {
            checks.push(Problem::passed(
                "accounts",
                format!("these accounts will be unlocked on {server}: {}", format_list(&changes.unlock)),
            ));
        }
        let advice =
            "If the lost server returns, `dmctl cutover --status` names the first write that is missing.";
        checks.push(Problem::warning("reverse", describe_applied(&link, topology, plan).await?, advice));
        plan.servers.insert(server.key.clone(), changes);
    }
    Ok(())
}
