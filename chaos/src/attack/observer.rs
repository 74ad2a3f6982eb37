//! Observes a user's cluster from outside, to confirm that a fault has taken effect and has ended.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use dm_net::Security;
use dm_proto::{
    FindingKind,
    pb::{
        GetMasterStatusRequest, GetOverviewRequest, GetOverviewResponse, SubtaskState,
        master_client::MasterClient,
    },
};
use futures::future::{join_all, select_ok};
use rand::{rngs::StdRng, seq::IteratorRandom};
use tonic::transport::Channel;

use super::{
    failover::{MasterProbe, OverviewPoll, has_restarted, voters},
    plan::Plan,
};
use crate::run::masters;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads the overview of the attacked task.
pub(super) struct Observer<'a> {
    plan: &'a Plan,
    security: Security,
    masters: Vec<MasterClient<Channel>>,
}

/// A client for each online master, by name. Empty if this host cannot reach them all, as behind a load balancer.
pub(super) struct DirectMasters(BTreeMap<String, MasterClient<Channel>>);

impl DirectMasters {
    pub(super) fn is_complete(&self) -> bool {
        !self.0.is_empty()
    }

    /// Finds the masters that respond, with or without a leader.
    pub(super) async fn probe(&self) -> MasterProbe {
        let requested = Instant::now();
        let names = join_all(self.0.values().cloned().map(query_name)).await;
        MasterProbe { requested, finished: Instant::now(), responding: names.into_iter().flatten().collect() }
    }
}

/// Returns the name of the master, if it responds.
async fn query_name(mut master: MasterClient<Channel>) -> Option<String> {
    let request = master.get_master_status(GetMasterStatusRequest::default());
    let response = tokio::time::timeout(REQUEST_TIMEOUT, request).await.ok()?.ok()?;
    Some(response.into_inner().name)
}

impl<'a> Observer<'a> {
    pub(super) fn new(plan: &'a Plan) -> Result<Self> {
        let security = plan.security()?;
        let masters = masters::clients(&security, &plan.masters, REQUEST_TIMEOUT)?;
        Ok(Self { plan, security, masters })
    }

    /// Returns the overview from the first master that responds.
    pub(super) async fn overview(&self) -> Result<GetOverviewResponse> {
        self.first_overview(self.masters.iter()).await
    }

    /// Requests the overview during a fault, which may have taken all masters that the file names.
    pub(super) async fn poll_overview(&self, direct: &DirectMasters) -> OverviewPoll {
        let requested = Instant::now();
        let overview = if direct.is_complete() {
            self.first_overview(direct.0.values()).await
        } else {
            self.overview().await
        };
        OverviewPoll { requested, finished: Instant::now(), overview: overview.ok() }
    }

    async fn first_overview(
        &self,
        masters: impl Iterator<Item = &MasterClient<Channel>>,
    ) -> Result<GetOverviewResponse> {
        let query = async |mut master: MasterClient<Channel>| {
            let request = GetOverviewRequest { task: self.plan.task.clone(), sources: Vec::new() };
            let response =
                tokio::time::timeout(REQUEST_TIMEOUT, master.get_overview(request)).await??.into_inner();
            ensure!(response.result, "{}", response.msg);
            Ok(response)
        };

        let (response, _) = select_ok(masters.map(|master| Box::pin(query(master.clone())))).await?;
        Ok(response)
    }

    /// Connects to each online master, at its advertised address or else at one that the file names.
    pub(super) async fn find_direct_masters(&self, overview: &GetOverviewResponse) -> Result<DirectMasters> {
        let online = Vec::from_iter(voters(overview).filter(|master| master.online));
        let mut addresses = Vec::from_iter(online.iter().map(|master| master.address.as_str()));
        addresses.push(&self.plan.masters);
        let clients = masters::clients(&self.security, &addresses.join(","), REQUEST_TIMEOUT)?;

        let names = join_all(clients.iter().cloned().map(query_name)).await;
        let mut direct = BTreeMap::new();
        for (name, client) in names.into_iter().zip(clients) {
            if let Some(name) = name {
                direct.entry(name).or_insert(client);
            }
        }

        if !online.iter().all(|master| direct.contains_key(&master.name)) {
            direct.clear();
        }
        Ok(DirectMasters(direct))
    }

    /// Fails unless the task runs on every source, every member that was online `before` is online, and no alarm is
    /// raised.
    pub(super) fn check_healthy(
        &self,
        before: &GetOverviewResponse,
        now: &GetOverviewResponse,
    ) -> Result<()> {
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

        let is_alarm = |kind| matches!(kind, Some(FindingKind::HistoryLost | FindingKind::StateMismatch));
        if let Some(alarm) = now.findings.iter().find(|finding| is_alarm(finding.kind())) {
            bail!("{}", alarm.summary);
        }
        Ok(())
    }

    /// Describes how the cluster differs from its healthy state `before`, if it does.
    pub(super) fn find_effect(
        &self,
        before: &GetOverviewResponse,
        now: &GetOverviewResponse,
    ) -> Option<String> {
        if now.leader != before.leader {
            return Some(format!("{} has replaced the leader {}", now.leader, before.leader));
        }
        for (worker, previous) in now.workers.iter().zip(&before.workers) {
            if has_restarted(previous, worker) {
                return Some(format!("worker {} has restarted", worker.name));
            }
        }

        if let Err(symptom) = self.check_healthy(before, now) {
            return Some(symptom.to_string());
        }

        let (moved, _) =
            now.subtasks.iter().zip(&before.subtasks).find(|(now, before)| now.worker != before.worker)?;
        Some(format!("{} has moved to {}", moved.source, moved.worker))
    }

    /// Returns a warning for each role in which the cluster has no spare member.
    pub(super) fn spare_warnings(overview: &GetOverviewResponse) -> Vec<String> {
        let mut warnings = Vec::new();
        let masters = voters(overview).count();
        let online = voters(overview).filter(|master| master.online).count();
        // Earlier versions report no tolerance.
        if overview.failure_tolerance == Some(0) || online <= masters / 2 + 1 {
            warnings.push(format!(
                "the cluster has no spare master, so it may not survive the loss of its leader ({online} of \
                 {masters} online). `dmctl doctor` names the cause"
            ));
        }

        if let [only] = Vec::from_iter(overview.workers.iter().filter(|worker| worker.online)).as_slice() {
            warnings.push(format!(
                "the cluster has no spare worker, so no source can leave {}. Start a dm-worker on another host",
                only.name
            ));
        }
        warnings
    }

    /// Returns the variables that name the current leader, a follower and an owner for the user's commands.
    pub(super) fn role_variables(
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
