//! Everything that a run breaks, and the ways between.
use std::{collections::BTreeSet, net::Ipv4Addr, sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Cluster, ClusterOptions, Database, DatabaseOptions, Disk, Network, Proxy, Server, SourceFile, StandIn,
    Switch, TARGET_USER, TaskFile, Workload, WorkloadOptions, clocks_can_move, free_port, wait_until, within,
};
use mysql_async::prelude::Queryable;
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use super::options::{Options, Target};
use super::{
    definer::Definer,
    history::{self, ASIDE, Tasks},
    patience::CALM,
    shards,
    shards::Shards,
};
use crate::probe::{Probe, create_table};

/// Name of the task over all sources.
pub const TASK: &str = "migration";

const MASTERS: usize = 3;
const WORKERS: usize = 3;
const LANES: u32 = 4;
/// Size of each member's disk.
const DISK_MIB: u64 = 256;
/// What each source's writers try to keep up.
const TPS: u32 = 200;

/// One source.
pub struct Origin {
    pub id: String,
    pub schema: String,
    pub database: Database,
    /// Workers reach it through this.
    pub way: Proxy,
}

/// Two sources (the second one's ledger has no unique key), one target, three masters and
/// three workers, with a proxy in each way that can break.
pub struct System {
    // First: it goes before the databases that it talks to.
    pub cluster: Cluster,
    pub origins: Vec<Origin>,
    pub target: Database,
    pub to_target: Proxy,
    /// Between that proxy and the target.
    _stand_in: Option<StandIn>,
    /// The masters' way to each worker.
    pub sessions: Vec<(String, Proxy)>,
    /// Each member's folder is a file system of its own.
    pub disks: bool,
    /// Each member's clock can be moved.
    pub clocks: bool,
    /// Members that may end by themselves, since their disk failed; [`System::whole`] starts them again.
    pub may_end: BTreeSet<String>,
}

/// Who writes, per source.
pub struct Load {
    pub writers: Vec<Workload>,
    pub probes: Vec<Probe>,
    pub definers: Vec<Definer>,
    pub shards: Vec<Shards>,
}

impl System {
    /// A network for the masters of a system; an error where the machine does not allow it.
    pub async fn network(seed: u64) -> Result<Network> {
        Network::start(MASTERS, seed).await
    }

    /// Starts everything, with an empty task that is in sync. Without a network the masters talk to each other directly.
    pub async fn start(network: Option<Network>, options: &Options) -> Result<Self> {
        let kind = options.target;
        let network = network.map(Arc::new);
        let host = network.as_ref().map_or(Ipv4Addr::LOCALHOST, |network| network.host());
        let disks = match Disk::check() {
            Ok(()) => true,
            Err(error) => {
                println!("==> NOT TESTED: faults of disks, because {error:#}");
                false
            }
        };
        let clocks = clocks_can_move();
        if !clocks {
            println!("==> NOT TESTED: clocks that jump, because libfaketime is not installed");
        }
        let ports: Vec<u16> = (0..WORKERS).map(|_| free_port()).collect();
        let mut sessions = Vec::new();
        for (n, port) in ports.iter().enumerate() {
            sessions.push((format!("w{}", n + 1), Proxy::start_on(host, *port).await?));
        }
        let target =
            Database::start(kind.server(), DatabaseOptions::default()).await.context("the target")?;
        let switches = [Switch::tidb_8(), vec![Switch::CommitConflicts]].concat();
        let stand_in = if kind == Target::TidbStandIn {
            // The manual requires this privilege on TiDB.
            target.run(&[&format!("GRANT PROCESS ON *.* TO {TARGET_USER}")]).await?;
            Some(StandIn::start(target.port(), &switches).await?)
        } else {
            None
        };
        let to_target = Proxy::start(stand_in.as_ref().map_or(target.port(), StandIn::port)).await?;
        if let Some(distance) = options.target_distance {
            to_target.set_distance(Duration::from_millis(distance));
        }
        let mut origins = Vec::new();
        for (n, server) in options.sources.0.into_iter().enumerate() {
            // Small files: some are always there that may be purged.
            let options = DatabaseOptions::default().line("max-binlog-size=1M");
            let options = match server {
                Server::MySql80 | Server::MySql84 | Server::MySql97 => options,
                // A replica can take the source's place only if it logs what it applies. MySQL does so by default since 8.0.
                _ => options.line("log-slave-updates=1"),
            };
            let database = Database::start(server, options).await.context("a source")?;
            let (id, schema) = (format!("source-{}", n + 1), format!("work{}", n + 1));
            let mut conn = database.conn().await?;
            conn.query_drop(format!("CREATE DATABASE {schema}")).await?;
            create_table(&mut conn, &schema).await?;
            shards::create(&mut conn).await?;
            if n == 0 {
                history::create_table(&mut conn).await?;
            }
            conn.disconnect().await?;
            let way = Proxy::start(database.port()).await?;
            origins.push(Origin { id, schema, database, way });
        }
        let options = ClusterOptions {
            masters: MASTERS,
            workers: WORKERS,
            worker_ports: ports.into_iter().zip(sessions.iter().map(|(_, s)| s.port())).collect(),
            disks: disks.then_some(DISK_MIB),
            clocks,
            network,
            ..ClusterOptions::default()
        };
        let cluster = Cluster::start_with(options).await.context("the cluster")?;
        let system = Self {
            cluster,
            origins,
            target,
            to_target,
            _stand_in: stand_in,
            sessions,
            disks,
            clocks,
            may_end: BTreeSet::new(),
        };
        system.start_task().await?;
        Ok(system)
    }

    async fn start_task(&self) -> Result<()> {
        // What it names is replaced below: a list for each source, or a DROP at one would be refused for the sake of tables that
        // the others might have.
        let mut task = TaskFile::new(TASK, "", &self.target, &[]);
        task.extra.push(shards::ROUTES.to_owned());
        task.sources = self.origins.iter().map(|o| o.id.clone()).collect();
        task.target_port = self.to_target.port();
        for (n, origin) in self.origins.iter().enumerate() {
            let mut file = SourceFile::new(&origin.id, &origin.database);
            file.port = origin.way.port();
            // One is read through a relay log, the other at the source.
            file.extra.push(format!("enable-relay: {}", n == 1));
            self.cluster.create_source(&file).await?;
        }
        let mut yaml = task.yaml();
        for origin in &self.origins {
            let list = "    block-allow-list: \"ours\"\n";
            let own = format!(
                "    block-allow-list: \"{}\"\n    route-rules: [\"shards\"]\n    syncer-thread: {LANES}\n",
                origin.id
            );
            yaml = yaml.replacen(list, &own, 1);
            let lists = "block-allow-list:\n";
            let own =
                format!("{lists}  {}:\n    do-dbs: [{}, {}]\n", origin.id, origin.schema, shards::SCHEMA);
            yaml = yaml.replacen(&format!("\n{lists}"), &format!("\n{own}"), 1);
        }
        let yaml = yaml.replace("  ours:\n    do-dbs: []\n", "");
        let file = self.cluster.write(&format!("{TASK}.yaml"), &yaml)?;
        self.cluster.dmctl(&["start-task", &file.display().to_string()]).await?.success()?;
        for origin in &self.origins {
            self.cluster.wait_subtask(CALM, (TASK, &origin.id), ("Running", "Sync")).await?;
        }
        self.cluster.start_task(&self.aside()).await?;
        self.cluster.wait_subtask(CALM, (ASIDE, &self.origins[0].id), ("Running", "Sync")).await?;
        Ok(())
    }

    /// A task of the first source that operators stop and start.
    fn aside(&self) -> TaskFile {
        let mut task = TaskFile::new(ASIDE, &self.origins[0].id, &self.target, &[ASIDE]);
        task.target_port = self.to_target.port();
        task
    }

    /// Starts the operator of that task, and one who hands sources over.
    pub fn operate(&self, random: &mut StdRng) -> Result<Tasks> {
        let databases = (self.origins[0].database.opts(), self.target.opts());
        let random = StdRng::seed_from_u64(random.random());
        let sources = self.origins.iter().map(|origin| origin.id.clone()).collect();
        let members = (sources, self.cluster.names(false));
        Tasks::start(&self.cluster.master_addrs(), self.aside().yaml(), databases, members, random)
    }

    /// Starts the writers of every source.
    pub async fn write(&self) -> Result<Load> {
        let mut load =
            Load { writers: Vec::new(), probes: Vec::new(), definers: Vec::new(), shards: Vec::new() };
        for (seed, origin) in (1..).zip(&self.origins) {
            let options = WorkloadOptions {
                schema: origin.schema.clone(),
                tps: TPS,
                connections: 4,
                seed,
                // Rare enough that the others keep all lanes busy side by side.
                heap_in: 10,
                keyless: seed % 2 == 0,
            };
            let writers = Workload::start(origin.database.opts(), options).await?;
            load.probes.push(Probe::start(origin.database.opts(), self.target.opts(), &origin.schema).await?);
            load.definers.push(Definer::start(origin.database.opts(), &origin.schema, seed, writers.held()));
            load.writers.push(writers);
            load.shards.push(Shards::start(origin.database.opts(), seed));
        }
        Ok(load)
    }

    /// Those that have ended by themselves, and may.
    fn ended(&mut self) -> Result<Vec<String>> {
        let mut ended = Vec::new();
        for name in &self.may_end {
            if let Some(status) = self.cluster.member_mut(name)?.ended()? {
                // A panic or a signal is a fault of its own.
                ensure!(status.code().is_some_and(|code| code < 100), "{name} ended: {status}");
                ended.push(name.clone());
            }
        }
        Ok(ended)
    }

    async fn ready(&mut self) -> Result<()> {
        loop {
            for name in self.ended()? {
                self.cluster.restart(&name)?;
            }
            match self.cluster.wait_ready().await {
                Ok(()) => return Ok(()),
                // One of those has ended meanwhile.
                Err(error) if self.ended()?.is_empty() => return Err(error),
                Err(_) => {}
            }
        }
    }

    /// Waits until all masters and workers take part, and every subtask runs in sync; so long for each.
    pub async fn whole(&mut self, patience: Duration) -> Result<()> {
        within(patience, "every member to take part", self.ready()).await?;
        for origin in &self.origins {
            let what = format!("the subtask of {} to run", origin.id);
            wait_until(patience, &what, || async {
                let status = self.cluster.subtask(TASK, &origin.id).await?.context("nobody runs it")?;
                ensure!(status["stage"] == "Running" && status["unit"] == "Sync", "it is: {status}");
                Ok(true)
            })
            .await?;
        }
        Ok(())
    }
}
