//! Finds out which addresses in a list of masters respond, and to which clusters they belong.

use std::{collections::BTreeMap, error::Error as _, time::Duration};

use dm_proto::{
    error::{Code, Error},
    pb::{GetMasterStatusRequest, GetMasterStatusResponse, master_client::MasterClient},
};
use futures::{StreamExt, stream::FuturesUnordered};
use tokio::time::{Instant, timeout_at};
use tonic::transport::{Channel, Endpoint};

use crate::{Security, is_handshake_failure};

/// The timeout for connecting to one address and querying it. DM uses the same value.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the other masters get after a sufficient response, so that a frozen master causes little delay.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(250);
/// Pings keep a later request from waiting indefinitely for a frozen master.
const PING_INTERVAL: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// A master that has responded.
#[derive(Clone, Debug)]
pub struct SurveyedMaster {
    /// The address as it was listed.
    pub address: String,
    /// The open connection.
    pub channel: Channel,
    /// The default value if the master runs an earlier version.
    pub status: GetMasterStatusResponse,
}

/// The responses of a list of masters.
#[derive(Debug, Default)]
pub struct MasterSurvey {
    /// The masters that have responded, in the order of the list.
    pub masters: Vec<SurveyedMaster>,
    /// The other addresses, each with its error.
    pub failures: Vec<(String, String)>,
    /// Whether one of those addresses is up, but it and this process do not accept each other's credentials.
    pub has_rejection: bool,
}

/// Why an address has not returned a master's status.
#[derive(Clone)]
struct QueryFailure {
    cause: String,
    is_rejection: bool,
}

impl QueryFailure {
    fn unavailable(cause: impl ToString) -> Self {
        Self { cause: cause.to_string(), is_rejection: false }
    }

    fn of_connection(error: &(dyn std::error::Error + 'static)) -> Self {
        Self { cause: root_cause_message(error), is_rejection: is_handshake_failure(error) }
    }
}

impl MasterSurvey {
    /// Queries all `addresses` concurrently. Returns shortly after the first response that `is_sufficient`.
    pub async fn run(
        security: &Security,
        addresses: &[String],
        is_sufficient: &(dyn Fn(&GetMasterStatusResponse) -> bool + Sync),
    ) -> Self {
        let mut pending = FuturesUnordered::new();
        for (position, address) in addresses.iter().enumerate() {
            pending.push(async move { (position, query_master(security, address).await) });
        }

        let mut outcomes = vec![Err(QueryFailure::unavailable("timed out")); addresses.len()];
        let mut deadline = Instant::now() + CONNECT_TIMEOUT;
        while let Ok(Some((position, outcome))) = timeout_at(deadline, pending.next()).await {
            if outcome.as_ref().is_ok_and(|master| is_sufficient(&master.status)) {
                deadline = deadline.min(Instant::now() + STRAGGLER_TIMEOUT);
            }
            outcomes[position] = outcome;
        }

        let mut survey = Self::default();
        for (address, outcome) in addresses.iter().zip(outcomes) {
            match outcome {
                Ok(master) => survey.masters.push(master),
                Err(failure) => {
                    survey.has_rejection |= failure.is_rejection;
                    survey.failures.push((address.clone(), failure.cause));
                }
            }
        }
        survey
    }

    /// Returns an error that lists the masters by cluster, if there is more than one cluster.
    pub fn several_clusters_error(&self) -> Option<Error> {
        let clusters = self.clusters();
        if clusters.len() <= 1 {
            return None;
        }

        let described = Vec::from_iter(clusters.iter().map(|(id, masters)| describe_cluster(id, masters)));
        let list = described.join("; ");
        Some(Code::SeveralClusters.error(format!("the listed masters belong to different clusters: {list}")))
    }

    /// Returns the cluster that a client without a cluster must use, or `None` if no master has named its cluster. Of
    /// several clusters, exactly one must be in service.
    pub fn choose_cluster(&self) -> Result<Option<String>, Error> {
        let mut clusters = self.clusters();
        if let Some(error) = self.several_clusters_error() {
            clusters.retain(|_, masters| !masters.iter().any(|master| master.status.retired));
            if clusters.len() > 1 {
                clusters.retain(|_, masters| masters.iter().any(|master| master.status.has_leader));
            }
            if clusters.len() != 1 {
                return Err(error);
            }
        }
        Ok(clusters.into_keys().next().map(str::to_owned))
    }

    /// Returns the masters of `cluster`, followed by those whose cluster is unknown.
    pub fn masters_of(&self, cluster: Option<&str>) -> Vec<&SurveyedMaster> {
        let members = self.masters.iter().filter(|master| Some(master.status.cluster_id.as_str()) == cluster);
        members.chain(self.masters.iter().filter(|master| master.status.cluster_id.is_empty())).collect()
    }

    fn clusters(&self) -> BTreeMap<&str, Vec<&SurveyedMaster>> {
        let mut clusters: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for master in self.masters.iter().filter(|master| !master.status.cluster_id.is_empty()) {
            clusters.entry(&master.status.cluster_id).or_default().push(master);
        }
        clusters
    }
}

fn describe_cluster(id: &str, masters: &[&SurveyedMaster]) -> String {
    let addresses: Vec<&str> = masters.iter().map(|master| master.address.as_str()).collect();
    let remark = if masters.iter().any(|master| master.status.retired) {
        ", which is retired".to_owned()
    } else if let Some(former) = masters.iter().find_map(|master| master.status.former_clusters.last()) {
        format!(", which was recovered from {former}")
    } else {
        String::new()
    };
    format!("{} in cluster {id}{remark}", addresses.join(","))
}

/// Connects to a master and queries its status. The kernel also accepts connections for a frozen process, so only a
/// response proves that the master works.
async fn query_master(security: &Security, address: &str) -> Result<SurveyedMaster, QueryFailure> {
    let bare = address.trim_start_matches("http://").trim_start_matches("https://");
    let host = if bare.starts_with(':') { "127.0.0.1" } else { "" };
    let endpoint =
        Endpoint::from_shared(format!("http://{host}{bare}")).map_err(QueryFailure::unavailable)?;
    let endpoint = endpoint.http2_keep_alive_interval(PING_INTERVAL).keep_alive_timeout(PING_TIMEOUT);

    let channel = security.connect(endpoint).await.map_err(|error| QueryFailure::of_connection(&error))?;
    let response =
        MasterClient::new(channel.clone()).get_master_status(GetMasterStatusRequest::default()).await;
    let status = match response {
        Ok(response) => response.into_inner(),
        // The connection broke, for example because the master rejected the certificate.
        Err(status) if status.source().is_some() => return Err(QueryFailure::of_connection(&status)),
        Err(status) if matches!(status.code(), tonic::Code::Unavailable | tonic::Code::Unauthenticated) => {
            let is_rejection = status.code() == tonic::Code::Unauthenticated;
            return Err(QueryFailure { cause: status.message().to_owned(), is_rejection });
        }
        // An earlier version lacks the RPC. The caller's next request reports any other error.
        Err(_) => GetMasterStatusResponse::default(),
    };

    Ok(SurveyedMaster { address: address.to_owned(), channel, status })
}

fn root_cause_message(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause_message)
}
