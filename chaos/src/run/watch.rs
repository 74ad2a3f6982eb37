//! Monitors the cluster from outside during a run.
use std::{collections::HashMap, time::Duration};

use anyhow::Result;
use dm_net::Security;
use dm_tests::within;
use mysql_async::{Conn, Opts, prelude::Queryable};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use super::{
    leaders::{self, NewLeader},
    members,
    samples::{Sample, samples},
    system::{System, TASK, WriteLoad},
    throttle,
    timeline::{Kind, Timeline},
};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// After this timeout, the monitor reconnects to the target.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The background tasks that track leaders, members, takeovers and lag, and throttle the writers.
pub(super) struct Monitors {
    stop: CancellationToken,
    owners: AbortOnDropHandle<()>,
    members: AbortOnDropHandle<Result<()>>,
    samples: AbortOnDropHandle<Vec<Vec<Sample>>>,
    leaders: AbortOnDropHandle<Vec<NewLeader>>,
    throttle: AbortOnDropHandle<()>,
}

impl Monitors {
    pub(super) fn start(system: &System, load: &WriteLoad, timeline: Timeline) -> Self {
        let stop = CancellationToken::new();
        let masters = system.cluster.master_addrs();
        let members = members::watch(Security::default(), masters, timeline.clone(), stop.clone());
        let owners = watch_takeovers(system.target_address.opts(), timeline.clone(), stop.clone());
        let gauges = load.probes.iter().map(crate::probe::Probe::gauge).collect();
        let leaders = leaders::watch(&system.cluster, timeline.clone(), stop.clone());
        let pace = throttle::throttle_writers(load, timeline.clone(), stop.clone());
        let samples = samples(gauges, timeline, stop.clone());

        Self {
            stop,
            owners: AbortOnDropHandle::new(tokio::spawn(owners)),
            members: AbortOnDropHandle::new(tokio::spawn(members)),
            samples: AbortOnDropHandle::new(tokio::spawn(samples)),
            leaders: AbortOnDropHandle::new(tokio::spawn(leaders)),
            throttle: AbortOnDropHandle::new(tokio::spawn(pace)),
        }
    }

    /// Stops the monitors, and returns each source's samples and the leader changes.
    pub(super) async fn stop(self) -> Result<(Vec<Vec<Sample>>, Vec<NewLeader>)> {
        self.stop.cancel();
        within(2 * QUERY_TIMEOUT, "stop the write throttle", self.throttle).await?;
        within(2 * QUERY_TIMEOUT, "stop the takeover monitor", self.owners).await?;
        within(2 * QUERY_TIMEOUT, "stop the member monitor", self.members).await??;
        let leaders = within(2 * QUERY_TIMEOUT, "stop the leader monitor", self.leaders).await?;
        let samples = within(2 * QUERY_TIMEOUT, "stop the sampler", self.samples).await?;
        Ok((samples, leaders))
    }
}

/// The source, the epoch and the attempt in a lane row.
type Owner = (String, u64, u64);

/// Polls the target's lane table and records every takeover in the timeline, until `stop` is cancelled.
async fn watch_takeovers(target: Opts, timeline: Timeline, stop: CancellationToken) {
    let sql = format!("SELECT source_id, epoch, attempt FROM dm_meta.{TASK}_lane WHERE stream=0 AND lane=-1");
    let mut conn: Option<Conn> = None;
    let mut known: HashMap<String, (u64, u64)> = HashMap::new();

    while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
        // Ignore errors, because a fault may have stopped the target.
        let polled = within(QUERY_TIMEOUT, "read the lane table", async {
            let mut used = match conn.take() {
                Some(conn) => conn,
                None => Conn::new(target.clone()).await?,
            };
            let rows: Vec<Owner> = used.query(&sql).await?;
            conn = Some(used);
            anyhow::Ok(rows)
        })
        .await;

        for (source, epoch, attempt) in polled.unwrap_or_default() {
            if known.insert(source.clone(), (epoch, attempt)) != Some((epoch, attempt)) {
                timeline.record_as(
                    Kind::Fence,
                    format!("fence taken: {source}, epoch {epoch}, attempt {attempt}"),
                );
            }
        }
    }
}
