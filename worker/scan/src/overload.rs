//! Finds the limit of the `loaders` block that the source, the target or a replica of the target exceeds.
use std::{collections::BTreeSet, fmt, time::Duration};

use dm_binlog::Flavor;
use dm_dial::{Account, Password, current_password};
use dm_proto::{
    config::{Endpoint, Secret, SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_worker_core::{context::SubtaskContext, target_server};
use dm_worker_db::{
    connection::{BatchQuery, QueryTimeout, SharedConnection},
    failure::{Failure, RetryPolicy},
    server::{Capability, ServerInfo},
};
use mysql_async::{Row, prelude::Queryable};
use tokio::time::Instant;
use tracing::{info, warn};

use super::QUERY_TIMEOUT;

const DISCOVERY_INTERVAL: Duration = Duration::from_secs(15);
const REPLICA_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(3));

/// An exceeded limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Overload {
    History,
    SourceThreads,
    TargetLatency,
    /// The replica with this address lags.
    ReplicaLag(String),
    /// The lag of a listed replica is unknown, for this reason.
    ReplicaUnknown(String),
}

impl fmt::Display for Overload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::History => write!(f, "the source's InnoDB history list is above max-history-length"),
            Self::SourceThreads => {
                write!(f, "the source's Threads_running is above max-source-threads-running")
            }
            Self::TargetLatency => write!(f, "the target's latency is above max-target-latency"),
            Self::ReplicaLag(address) => {
                write!(f, "the lag of the target's replica {address} is above max-replica-lag")
            }
            Self::ReplicaUnknown(reason) => {
                write!(f, "{reason}; repair it, or remove it from target-replicas")
            }
        }
    }
}

/// Probes the servers of one subtask. It connects only for the limits that the task sets.
pub(crate) struct OverloadProbe<'a> {
    context: &'a SubtaskContext,
    source: SharedConnection,
    /// The discovered replicas that accept the target's account.
    replicas: Vec<Endpoint>,
    /// The addresses that have failed. They are not tried again, because a repeated failed login could lock the account
    /// or block the host.
    rejected: BTreeSet<(String, u16)>,
    /// When to discover the replicas again. It is `None` if the target has refused to list them.
    next_discovery: Option<Instant>,
    /// The target's password, which its replicas share. `change-password` can replace it during a copy.
    password: Secret,
    /// Whether the source has refused the last login of its probes.
    is_refused_by_source: bool,
    /// Whether the target has refused the last login of the latency probe.
    is_refused_by_target: bool,
}

impl<'a> OverloadProbe<'a> {
    pub(crate) fn new(context: &'a SubtaskContext) -> Self {
        let source = SharedConnection::new(context.source.from.clone());
        Self {
            context,
            source,
            replicas: Vec::new(),
            rejected: BTreeSet::new(),
            next_discovery: Some(Instant::now()),
            password: context.subtask.target.password.clone(),
            is_refused_by_source: false,
            is_refused_by_target: false,
        }
    }

    pub(crate) async fn find_overload(&mut self, readers: u64) -> Result<Option<Overload>, Failure> {
        if let Some(overload) = self.probe_source(readers).await? {
            return Ok(Some(overload));
        }

        let subtask = &self.context.subtask;
        if subtask.task_mode == TaskMode::Dump {
            return Ok(None);
        }
        if let Some(maximum) = subtask.loader.max_target_latency
            && !self.target_responds_within(maximum).await?
        {
            return Ok(Some(Overload::TargetLatency));
        }
        match subtask.loader.max_replica_lag {
            Some(maximum) => Ok(self.find_lagging_replica(maximum).await),
            None => Ok(None),
        }
    }

    /// Returns whether the copy would start again from its first row if a probe failed. A login is refused between
    /// `ALTER USER` and `change-password`, which must not cost such a copy its snapshot.
    fn has_one_snapshot(&self) -> bool {
        matches!(self.context.subtask.task_mode, TaskMode::Full | TaskMode::Dump)
    }

    async fn probe_source(&mut self, readers: u64) -> Result<Option<Overload>, Failure> {
        match self.find_source_overload(readers).await {
            Err(failure) if self.has_one_snapshot() && failure.is_refused_login() => {
                if !self.is_refused_by_source {
                    warn!(%failure, "the source's load no longer throttles this copy, until a login succeeds");
                }
                self.is_refused_by_source = true;
                Ok(None)
            }
            Ok(overload) if self.is_refused_by_source => {
                info!("the source's load throttles this copy again");
                self.is_refused_by_source = false;
                Ok(overload)
            }
            result => result,
        }
    }

    async fn find_source_overload(&mut self, readers: u64) -> Result<Option<Overload>, Failure> {
        let subtask = &self.context.subtask;
        let limits = &subtask.loader;

        let history_sql = match self.context.identity.flavor {
            Flavor::MariaDb => "SHOW GLOBAL STATUS LIKE 'Innodb_history_list_length'",
            Flavor::MySql => {
                "SELECT NAME, COUNT FROM information_schema.INNODB_METRICS WHERE NAME = 'trx_rseg_history_len'"
            }
        };
        if !subtask.task_mode.reads_files()
            && limits.max_history_length > 0
            && self.read_counter(history_sql).await? > limits.max_history_length
        {
            return Ok(Some(Overload::History));
        }

        if limits.max_source_threads_running > 0 {
            let running = self.read_counter("SHOW GLOBAL STATUS LIKE 'Threads_running'").await?;
            // Subtract the task's readers and this probe, because they must not throttle the task.
            if running.saturating_sub(readers + 1) > limits.max_source_threads_running {
                return Ok(Some(Overload::SourceThreads));
            }
        }
        Ok(None)
    }

    async fn read_counter(&mut self, sql: &str) -> Result<u64, Failure> {
        let message = "cannot read the InnoDB history list length or Threads_running from the source";
        let rows: Vec<(String, u64)> =
            QUERY_TIMEOUT.query(message, self.source.query_rows(sql.to_owned())).await?;
        Ok(rows.first().map_or(0, |(_, value)| *value))
    }

    /// Returns whether the target responds to `SELECT 1` in time on a new connection, as another client would
    /// experience it. Fails on connection errors that waiting cannot fix.
    async fn target_responds_within(&mut self, maximum: Duration) -> Result<bool, Failure> {
        let mut conn = match target_server::connect(&self.context.subtask).await {
            Err(failure) if failure.retry_policy == RetryPolicy::Unreachable => return Ok(false),
            Err(failure) if self.has_one_snapshot() && failure.error.is(Code::DatabaseOpen) => {
                if !self.is_refused_by_target {
                    warn!(%failure, "max-target-latency no longer throttles this copy, until a login succeeds");
                }
                self.is_refused_by_target = true;
                return Ok(true);
            }
            conn => conn?,
        };
        if std::mem::take(&mut self.is_refused_by_target) {
            info!("max-target-latency throttles this copy again");
        }

        let response = tokio::time::timeout(maximum, conn.query_drop("SELECT 1")).await;
        drop(tokio::time::timeout(maximum, conn.disconnect()).await);
        Ok(matches!(response, Ok(Ok(()))))
    }

    /// Checks the listed replicas, or else the discovered ones. Only a listed replica throttles while its lag is unknown.
    async fn find_lagging_replica(&mut self, maximum: Duration) -> Option<Overload> {
        self.follow_password();
        let listed = &self.context.subtask.loader.target_replicas;
        let replicas = if listed.is_empty() {
            self.discover_if_due().await;
            self.replicas.clone()
        } else {
            listed.iter().map(|address| self.endpoint(address)).collect()
        };

        for replica in replicas {
            let address = format!("{}:{}", replica.host, replica.port);
            match read_lag(&replica).await.map(|status| status.lag) {
                Ok(Some(lag)) if lag > maximum => return Some(Overload::ReplicaLag(address)),
                Ok(Some(_)) => {}
                _ if listed.is_empty() => {}
                Ok(None) => {
                    return Some(Overload::ReplicaUnknown(format!(
                        "the target's replica {address} is not replicating"
                    )));
                }
                Err(failure) => return Some(Overload::ReplicaUnknown(failure.error.message.clone())),
            }
        }
        None
    }

    /// Takes over a new password of the target, and gives the replicas that have refused the previous one another try.
    fn follow_password(&mut self) {
        let target = &self.context.subtask.target;
        let account = Account { host: &target.host, port: target.port, user: &target.user };
        let current = current_password(account, &Password::new(target.password.expose()));
        if current.expose() == self.password.expose() {
            return;
        }

        self.password = Secret::new(current.expose().to_owned());
        self.rejected.clear();
        self.next_discovery = Some(Instant::now());
    }

    fn endpoint(&self, (host, port): &(String, u16)) -> Endpoint {
        let password = self.password.clone();
        Endpoint { host: host.clone(), port: *port, password, ..self.context.subtask.target.clone() }
    }

    async fn discover_if_due(&mut self) {
        if self.next_discovery.is_none_or(|due| Instant::now() < due) {
            return;
        }

        self.next_discovery = Some(Instant::now() + DISCOVERY_INTERVAL);
        let candidates = match list_replicas(&self.context.subtask).await {
            Ok(candidates) => candidates,
            Err(failure) => {
                info!(%failure, "the target's replicas do not throttle the task, unless `target-replicas` lists them");
                if failure.retry_policy != RetryPolicy::Unreachable {
                    self.next_discovery = None;
                }
                return;
            }
        };

        let known = std::mem::take(&mut self.replicas);
        for (server_id, address) in candidates {
            if self.rejected.contains(&address) {
                continue;
            }

            let replica = self.endpoint(&address);
            let is_known = known.iter().any(|known| known.host == replica.host && known.port == replica.port);
            match read_lag(&replica).await {
                Ok(status) if status.server_id == server_id => self.replicas.push(replica),
                // The address was a guess, and the server ID shows that it leads to another server.
                Ok(_) => {}
                // Keep a known replica that does not respond. The load may have overloaded it, and it then needs the
                // throttle most.
                Err(failure) if is_known && failure.retry_policy == RetryPolicy::Unreachable => {
                    self.replicas.push(replica)
                }
                Err(failure) => {
                    warn!(%failure, "this replica of the target does not throttle the task");
                    self.rejected.insert(address);
                }
            }
        }
    }
}

/// Returns the server ID of each replica of the target, with the addresses at which it may listen.
async fn list_replicas(subtask: &SubtaskConfig) -> Result<BTreeSet<(u32, (String, u16))>, Failure> {
    let mut conn = target_server::connect(subtask).await?;
    let reading = async {
        let target = ServerInfo::read(&mut conn).await?;
        let mut candidates = BTreeSet::new();
        if !target.has_binlog() {
            return Ok(candidates);
        }

        let rows: Vec<Row> = conn
            .query(if target.is_mysql_since([8, 0, 22]) { "SHOW REPLICAS" } else { "SHOW SLAVE HOSTS" })
            .await?;
        // Without `report_host`, MySQL shows only a replica's port, and the process list shows its host.
        let sql = "SELECT HOST FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%'";
        let clients: Vec<String> = conn.query(sql).await?;

        for row in rows {
            let fields =
                (row.get_opt::<u32, _>(0), row.get_opt::<String, _>("Host"), row.get_opt::<u16, _>("Port"));
            // Skip the binlog clients that report no port, because they are not servers.
            let (Some(Ok(server_id)), Some(Ok(reported)), Some(Ok(port @ 1..))) = fields else { continue };
            let hosts = match reported.as_str() {
                "" if clients.is_empty() => vec!["localhost"],
                "" => clients
                    .iter()
                    .map(|client| client.rsplit_once(':').map_or(client.as_str(), |(host, _)| host))
                    .collect(),
                host => vec![host],
            };

            for host in hosts {
                let host = if ["localhost", "127.0.0.1", "::1"].contains(&host) {
                    &subtask.target.host
                } else {
                    host
                };
                candidates.insert((server_id, (host.to_owned(), port)));
            }
        }
        Ok(candidates)
    };
    REPLICA_TIMEOUT.query("cannot list the replicas of the target", reading).await
}

struct ReplicaStatus {
    server_id: u32,
    /// The lag beyond the configured delay, or `None` if the replica is not replicating.
    lag: Option<Duration>,
}

async fn read_lag(replica: &Endpoint) -> Result<ReplicaStatus, Failure> {
    let message = format!("cannot read the lag of the target's replica {}:{}", replica.host, replica.port);
    let server = REPLICA_TIMEOUT.run(&message, ServerInfo::at(replica, Scope::Downstream)).await?;
    let Some(upstreams) = &server.upstreams else {
        let privileges = server.privileges_for(Capability::ReadReplicaStatus).join(", ");
        return Err(Failure::new(Code::LoadFailed, format!("{message}: the account lacks {privileges}")));
    };

    let running = upstreams.iter().filter(|from| from.is_applying && from.is_receiving);
    let lag = running.map(|from| from.lag_seconds.saturating_sub(from.delay_seconds)).max();
    Ok(ReplicaStatus { server_id: server.server_id, lag: lag.map(Duration::from_secs) })
}
