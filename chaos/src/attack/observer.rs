//! Observes a user's cluster from outside, to confirm that a fault has taken effect and has ended.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use dm_proto::{
    FindingKind,
    pb::{GetOverviewRequest, GetOverviewResponse, SubtaskState, master_client::MasterClient},
};
use futures::future::select_ok;
use rand::{rngs::StdRng, seq::IteratorRandom};
use tonic::transport::Channel;

use super::plan::Plan;
use crate::run::masters;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A worker's start time is derived from its uptime, so it varies slightly.
const START_TIME_TOLERANCE_MS: u64 = 1000;

/// Reads the overview of the attacked task.
pub struct Observer<'a> {
    plan: &'a Plan,
    masters: Vec<MasterClient<Channel>>,
}

impl<'a> Observer<'a> {
    pub fn new(plan: &'a Plan) -> Result<Self> {
        Ok(Self { plan, masters: masters::clients(&plan.security()?, &plan.masters, REQUEST_TIMEOUT)? })
    }

    /// Returns the overview from the first master that responds.
    pub async fn overview(&self) -> Result<GetOverviewResponse> {
        let query = async |mut master: MasterClient<Channel>| {
            let request = GetOverviewRequest { task: self.plan.task.clone(), sources: Vec::new() };
            let response =
                tokio::time::timeout(REQUEST_TIMEOUT, master.get_overview(request)).await??.into_inner();
            ensure!(response.result, "{}", response.msg);
            Ok(response)
        };
        Ok(select_ok(self.masters.iter().map(|master| Box::pin(query(master.clone())))).await?.0)
    }

    /// Fails unless the task runs on every source, every member that was online `before` is online, and no alarm is
    /// raised.
    pub fn check_healthy(&self, before: &GetOverviewResponse, now: &GetOverviewResponse) -> Result<()> {
        for master in before.masters.iter().filter(|master| master.online) {
            let is_back = now
                .masters
                .iter()
                .any(|m| m.name == master.name && m.online && (m.healthy || !master.healthy));
            ensure!(is_back, "master {} is offline or behind", master.name);
        }
        for worker in before.workers.iter().filter(|worker| worker.online) {
            ensure!(
                now.workers.iter().any(|w| w.name == worker.name && w.online),
                "worker {} is offline",
                worker.name
            );
        }
        for source in &self.plan.sources {
            let state = now
                .subtasks
                .iter()
                .find(|subtask| subtask.source == source.id)
                .map(|subtask| subtask.state());
            match state {
                Some(SubtaskState::Replicating | SubtaskState::Loading) => {}
                Some(state) => bail!("the task is {} on {}", state.as_str_name(), source.id),
                None => bail!("the task has no source {}", source.id),
            }
        }
        match now
            .findings
            .iter()
            .find(|f| matches!(f.kind(), Some(FindingKind::HistoryLost | FindingKind::StateMismatch)))
        {
            Some(alarm) => bail!("{}", alarm.summary),
            None => Ok(()),
        }
    }

    /// Describes how the cluster differs from its healthy state `before`, if it does.
    pub async fn find_effect(&self, before: &GetOverviewResponse) -> Option<String> {
        let now = match self.overview().await {
            Ok(now) => now,
            Err(_) => return Some("no master responds".to_owned()),
        };
        if now.leader != before.leader {
            return Some(format!("{} has replaced the leader {}", now.leader, before.leader));
        }
        for (worker, previous) in now.workers.iter().zip(&before.workers) {
            if previous.started_ms > 0 && worker.started_ms > previous.started_ms + START_TIME_TOLERANCE_MS {
                return Some(format!("worker {} has restarted", worker.name));
            }
        }
        self.check_healthy(before, &now).err().map(|symptom| symptom.to_string())
    }

    /// Returns the variables that name the current leader, a follower and an owner for the user's commands.
    pub fn role_variables(
        &self,
        overview: &GetOverviewResponse,
        random: &mut StdRng,
    ) -> Vec<(String, String)> {
        let leader = overview.masters.iter().find(|master| master.name == overview.leader);
        let follower = overview
            .masters
            .iter()
            .filter(|master| master.online && master.name != overview.leader)
            .choose(random);
        let owners = overview
            .workers
            .iter()
            .filter(|worker| self.plan.sources.iter().any(|source| worker.sources.contains(&source.id)));
        let roles = [
            ("DM_LEADER", leader.map(|master| (&master.name, &master.address))),
            ("DM_FOLLOWER", follower.map(|master| (&master.name, &master.address))),
            ("DM_OWNER", owners.choose(random).map(|worker| (&worker.name, &worker.address))),
        ];
        let mut variables = Vec::new();
        for (role, member) in roles {
            let (name, address) = member.map_or(("", ""), |(name, address)| (name, address));
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
            variables.extend([(role.to_owned(), name.to_owned()), (format!("{role}_HOST"), host.to_owned())]);
        }
        variables
    }
}
