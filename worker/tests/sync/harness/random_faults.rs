//! Faults that are injected into a worker and its target at random points of a history.
use dm_tests::TARGET_USER;
use std::time::Duration;

use anyhow::Result;
use dm_proto::worker::MetaStage;
use mysql_async::prelude::Queryable;
use rand::{RngExt as _, rngs::StdRng};

use crate::harness::{
    fixture::{CLUSTER, WorkerFixture},
    leader::Leader,
};

/// Configures the number of lanes, and whether shards are merged, for the task's next binding.
pub(crate) fn set_lanes(fixture: &mut WorkerFixture, merges: bool, lanes: u32) {
    let route = if merges { "    route-rules: [merge]\n" } else { "" };
    let routes = if merges {
        "routes:\n  merge:\n    schema-pattern: d\n    table-pattern: s*\n    target-schema: d\n    target-table: m\n"
    } else {
        ""
    };
    fixture.set_rules(
        &format!("{route}    syncer-config-name: s\n"),
        &format!("{routes}syncers:\n  s:\n    worker-count: {lanes}\n    strict: true\n"),
    );
}

/// The current term and session of a source that passes from one owner to the next.
pub(crate) struct Owners {
    pub term: u64,
    pub leader: Option<Leader>,
}

impl Owners {
    /// Binds the source to the first worker process under a new term and epoch.
    pub(crate) async fn bind(&mut self, fixture: &WorkerFixture) -> Result<()> {
        self.term += 1;
        self.leader = None;
        let leader = fixture.leader(self.term).await?;
        leader.assign(fixture.bound_sources(self.term, MetaStage::MetaCreated)).await?;
        self.leader = Some(leader);
        Ok(())
    }

    /// Starts a second worker that takes over while the first worker is still writing.
    async fn bind_second(&mut self, fixture: &mut WorkerFixture) -> Result<()> {
        self.term += 1;
        let address = fixture.start_second()?;
        let second = Leader::open(&address, "w2", CLUSTER, self.term).await?;
        second.assign(fixture.bound_sources(self.term, MetaStage::MetaCreated)).await?;
        second
            .wait_for_subtask("the second owner works", Duration::from_secs(60), |s| {
                s.sync.as_ref().is_some_and(|p| p.transactions > 5)
            })
            .await?;
        self.leader = Some(second);
        Ok(())
    }
}

async fn kill_target_sessions(fixture: &WorkerFixture) -> Result<()> {
    let mut conn = fixture.target.conn().await?;
    let sql = format!("SELECT id FROM information_schema.processlist WHERE user = '{TARGET_USER}'");
    let ids: Vec<u64> = conn.query(sql).await?;
    for id in ids {
        match conn.query_drop(format!("KILL {id}")).await {
            // The connection has closed already.
            Err(mysql_async::Error::Server(e)) if e.code == 1094 => {}
            other => other?,
        }
    }
    Ok(conn.disconnect().await?)
}

/// Injects one random fault and returns its description.
pub(crate) async fn inject_random_fault(
    fixture: &mut WorkerFixture,
    merges: bool,
    owners: &mut Owners,
    random: &mut StdRng,
) -> Result<&'static str> {
    // A later binding uses the other protocol.
    fixture.compress = !fixture.compress;

    Ok(match random.random_range(0..6) {
        0 | 1 => {
            fixture.worker().kill9()?;
            fixture.start_worker()?;
            set_lanes(fixture, merges, random.random_range(1..=8));
            owners.bind(fixture).await?;
            "the worker was killed"
        }
        2 => {
            set_lanes(fixture, merges, random.random_range(1..=8));
            owners.bind(fixture).await?;
            "the worker took over from itself"
        }
        3 => {
            // A frozen worker only learns of the takeover when the fence rejects its write.
            let frozen = random.random_bool(0.5);
            if frozen {
                fixture.worker().freeze()?;
            }
            owners.bind_second(fixture).await?;
            if frozen {
                fixture.worker().thaw()?;
            }
            fixture.kill_second()?;
            // The first worker is fenced, or is about to be.
            fixture.worker().kill9()?;
            fixture.start_worker()?;
            owners.bind(fixture).await?;
            "a second worker took over"
        }
        4 => {
            kill_target_sessions(fixture).await?;
            "the target sessions were killed"
        }
        _ => {
            fixture.target.kill9()?;
            fixture.target.restart().await?;
            "the target lost commits"
        }
    })
}
