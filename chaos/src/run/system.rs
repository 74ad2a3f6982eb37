//! The system under test: the cluster, the databases and the proxies between them.
use std::{
    collections::BTreeSet,
    net::Ipv4Addr,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    BACKGROUND_REST, Cluster, ClusterOptions, Database, DatabaseOptions, Disk, Network, Proxy, Server,
    SourceFile, StandIn, Switch, TARGET_USER, TaskFile, Workload, WorkloadOptions, clocks_can_move,
    free_port, wait_until, within,
};
use futures::future::try_join_all;
use mysql_async::prelude::Queryable;
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use super::{
    accounts::Accounts,
    address::ClientAddress,
    altered_table,
    ddl_writer::DdlWriter,
    fault::Fault,
    history::{self, OperatorGate, SIDE_TASK, TaskOperators},
    options::{Options, Target},
    shards::{self, ShardWriter},
    source_server::SourceServer,
    timeouts::HEALTHY_TIMEOUT,
};
use crate::probe::{Probe, create_table};

/// Name of the task over all sources.
pub(super) const TASK: &str = "migration";

/// The index of the source that is read through a relay log. The other source is read directly.
pub(super) const RELAYED_SOURCE: usize = 1;

const MASTERS: usize = 3;
const WORKERS: usize = 3;
const LANES: u32 = 4;
/// Size of each member's disk.
const DISK_MIB: u64 = 256;
/// The transactions per second that each source's writers aim for.
const TPS: u32 = 200;

/// The connection from the masters to one worker.
pub(crate) struct WorkerSession {
    pub worker: String,
    pub proxy: Proxy,
}

/// Two sources, one target, three masters and three workers, with a proxy on every link that can fail. The
/// second source's ledger has no unique key.
pub(crate) struct System {
    // Declared first, so that the cluster is dropped before the databases that it uses.
    pub cluster: Cluster,
    pub sources: Vec<SourceServer>,
    pub target: Database,
    pub target_address: ClientAddress,
    pub to_target: Proxy,
    /// The TiDB stand-in between `to_target` and the target.
    _stand_in: Option<StandIn>,
    pub sessions: Vec<WorkerSession>,
    /// The accounts of the main task, if the scenario changes their passwords. Otherwise it has the servers' usual ones.
    pub accounts: Option<Accounts>,
    /// Whether each member's data directory is a separate file system.
    pub disks: bool,
    /// Whether each member's clock can be changed.
    pub clocks: bool,
    /// The members that may exit because their disk failed. `wait_healthy` restarts them.
    pub may_exit: BTreeSet<String>,
    /// Whether the programs compare their states, and are expected to survive incidents.
    pub reports_digests: bool,
    pub operator_gate: OperatorGate,
}

/// The writers and probes, with one element per source.
pub(crate) struct WriteLoad {
    pub writers: Vec<Workload>,
    pub probes: Vec<Probe>,
    pub ddl_writers: Vec<DdlWriter>,
    pub shards: Vec<ShardWriter>,
}

impl WriteLoad {
    /// Waits until a row inserted after `from` has reached the target from every source, and returns the longest
    /// delay.
    pub(crate) async fn wait_for_replication(&self, from: Instant) -> Result<Duration> {
        let times =
            try_join_all(self.probes.iter().map(|probe| probe.measure_failover(from, HEALTHY_TIMEOUT)))
                .await?;
        Ok(times.into_iter().max().unwrap_or_default())
    }
}

impl System {
    /// Creates the virtual network for the masters. Fails if the machine does not allow network namespaces.
    pub(crate) async fn network(seed: u64) -> Result<Network> {
        Network::start(MASTERS, seed).await
    }

    /// Starts the databases, the cluster and the tasks, and waits until they replicate. Without `network`,
    /// the masters connect directly.
    pub(crate) async fn start(network: Option<Network>, options: &Options) -> Result<Self> {
        let network = network.map(Arc::new);
        let host = network.as_ref().map_or(Ipv4Addr::LOCALHOST, |network| network.host());

        let disks = match Disk::check_mount_permitted() {
            Ok(()) => true,
            Err(error) => {
                println!("==> NOT TESTED: disk faults, because {error:#}");
                false
            }
        };
        let clocks = clocks_can_move();
        if !clocks {
            println!("==> NOT TESTED: clock faults, because libfaketime is not installed");
        }

        let ports: Vec<u16> = (0..WORKERS).map(|_| free_port()).collect();
        let mut sessions = Vec::new();
        for (n, port) in ports.iter().enumerate() {
            sessions.push(WorkerSession {
                worker: format!("w{}", n + 1),
                proxy: Proxy::start_on(host, *port).await?,
            });
        }

        let target = Database::start(options.target.server(), DatabaseOptions::default().surviving_kills())
            .await
            .context("cannot start the target")?;
        let switches = [Switch::tidb_8(), vec![Switch::CommitConflicts]].concat();
        let stand_in = if options.target == Target::TidbStandIn {
            // The manual requires this privilege on TiDB.
            target.run(&[&format!("GRANT PROCESS ON *.* TO {TARGET_USER}")]).await?;
            Some(StandIn::start(target.port(), &switches).await?)
        } else {
            None
        };
        let to_target = Proxy::start(stand_in.as_ref().map_or(target.port(), StandIn::port)).await?;
        if let Some(distance) = options.target_distance {
            to_target.set_round_trip(Duration::from_millis(distance));
        }

        let mut sources = Vec::new();
        for (n, server) in options.sources.0.into_iter().enumerate() {
            let has_gtids = n == RELAYED_SOURCE || !options.by_position;
            sources.push(start_source(n, server, has_gtids).await?);
        }

        let mut accounts = None;
        let mut worker_args = Vec::new();
        if options.scenario.faults.contains(&Fault::MaintenancePasswords) && Accounts::are_supported().await?
        {
            let sources = [&sources[0], &sources[1]];
            let created = Accounts::create(sources, &target, to_target.port(), options.target).await?;
            worker_args.push(created.write_worker_config()?);
            accounts = Some(created);
        }

        let options = ClusterOptions {
            masters: MASTERS,
            workers: WORKERS,
            worker_ports: ports
                .into_iter()
                .zip(sessions.iter().map(|session| session.proxy.port()))
                .collect(),
            worker_args,
            disks: disks.then_some(DISK_MIB),
            clocks,
            holds: options.force_duplicate,
            env: vec![(BACKGROUND_REST.to_owned(), "1000".to_owned())],
            network,
            ..ClusterOptions::default()
        };
        let cluster = Cluster::start_with(options).await.context("cannot start the cluster")?;

        let system = Self {
            reports_digests: cluster.reports_digests().await?,
            operator_gate: OperatorGate::default(),
            cluster,
            sources,
            target_address: ClientAddress::new(&target)?,
            target,
            to_target,
            _stand_in: stand_in,
            sessions,
            accounts,
            disks,
            clocks,
            may_exit: BTreeSet::new(),
        };
        system.start_task().await?;
        Ok(system)
    }

    async fn start_task(&self) -> Result<()> {
        // The shared block-allow list is replaced below by one per source. Otherwise, a DROP on one source
        // would be rejected because other sources might feed the same table.
        let mut task = TaskFile::new(TASK, "", &self.target, &[]);
        task.extra.push(shards::ROUTES.to_owned());
        task.sources = self.sources.iter().map(|source| source.id.clone()).collect();
        task.target_port = self.to_target.port();

        for n in 0..self.sources.len() {
            self.create_source(n).await?;
        }

        let yaml = match &self.accounts {
            Some(accounts) => {
                task.target_user = accounts.target.login();
                accounts.target.name_credential(&task.yaml())?
            }
            None => task.yaml(),
        };
        let yaml = self.add_rules_per_source(yaml);

        let file = self.cluster.write(&format!("{TASK}.yaml"), &yaml)?;
        self.cluster.dmctl(&["start-task", &file.display().to_string()]).await?.success()?;
        for source in &self.sources {
            self.cluster.wait_subtask(HEALTHY_TIMEOUT, (TASK, &source.id), ("Running", "Sync")).await?;
        }

        self.cluster.start_task(&self.side_task()).await?;
        self.cluster
            .wait_subtask(HEALTHY_TIMEOUT, (SIDE_TASK, &self.sources[0].id), ("Running", "Sync"))
            .await?;
        Ok(())
    }

    async fn create_source(&self, index: usize) -> Result<()> {
        let source = &self.sources[index];
        let mut file = SourceFile::new(&source.id, &source.database);
        file.port = source.proxy.port();
        file.gtid = source.has_gtids;
        file.extra.push(format!("enable-relay: {}", index == RELAYED_SOURCE));

        let Some(accounts) = &self.accounts else { return self.cluster.create_source(&file).await };
        if index == 0 {
            file.user = accounts.stored_source.login();
            return self.cluster.create_source(&file).await;
        }

        file.user = accounts.credential_source.login();
        let yaml = accounts.credential_source.name_credential(&file.yaml())?;
        let path = self.cluster.write(&format!("{}.yaml", source.id), &yaml)?;
        self.cluster
            .dmctl(&["operate-source", "create", &path.display().to_string()])
            .await?
            .success()
            .map(drop)
    }

    /// Replaces the shared block-allow list of the task file with one list per source, and adds each source's routes
    /// and lanes.
    fn add_rules_per_source(&self, mut yaml: String) -> String {
        for source in &self.sources {
            let shared_reference = "    block-allow-list: \"ours\"\n";
            let own_reference = format!(
                "    block-allow-list: \"{}\"\n    route-rules: [\"shards\"]\n    syncer-thread: {LANES}\n",
                source.id
            );
            yaml = yaml.replacen(shared_reference, &own_reference, 1);

            let tables = [
                (&*source.schema, "*"),
                (shards::SCHEMA, "*"),
                (&*source.altered_schema, altered_table::TABLE),
            ];
            let do_dbs = tables.map(|(schema, _)| schema).join(", ");
            let do_tables = tables
                .map(|(schema, table)| format!("{{db-name: {schema}, tbl-name: \"{table}\"}}"))
                .join(", ");
            let heading = "block-allow-list:\n";
            let own_list =
                format!("  {}:\n    do-dbs: [{do_dbs}]\n    do-tables: [{do_tables}]\n", source.id);
            yaml = yaml.replacen(&format!("\n{heading}"), &format!("\n{heading}{own_list}"), 1);
        }
        yaml.replace("  ours:\n    do-dbs: []\n", "")
    }

    /// Returns the configuration of the side task on the first source, which an operator stops and starts.
    fn side_task(&self) -> TaskFile {
        let mut task = TaskFile::new(SIDE_TASK, &self.sources[0].id, &self.target, &[SIDE_TASK]);
        task.target_port = self.to_target.port();
        task
    }

    /// Starts the simulated operators who control the side task and transfer sources.
    pub(crate) fn start_operators(&self, random: &mut StdRng) -> Result<TaskOperators> {
        let databases = (self.sources[0].address.opts(), self.target_address.opts());
        let random = StdRng::seed_from_u64(random.random());
        let sources = self.sources.iter().map(|source| source.id.clone()).collect();
        let members = (sources, self.cluster.names(false));
        TaskOperators::start(
            &self.cluster.master_addrs(),
            self.side_task().yaml(),
            databases,
            members,
            self.operator_gate.clone(),
            random,
        )
    }

    /// Starts the writers of every source.
    pub(crate) async fn start_writers(&self) -> Result<WriteLoad> {
        let mut load = WriteLoad {
            writers: Vec::new(),
            probes: Vec::new(),
            ddl_writers: Vec::new(),
            shards: Vec::new(),
        };

        for (seed, source) in (1..).zip(&self.sources) {
            let options = WorkloadOptions {
                schema: source.schema.clone(),
                tps: TPS,
                connections: 4,
                seed,
                // Keep changes to the table without a key rare enough that all lanes stay busy.
                heap_one_in: 10,
                keyless: seed % 2 == 0,
            };
            let writers = Workload::start(source.address.opts(), options).await?;
            load.probes
                .push(Probe::start(source.address.opts(), self.target_address.opts(), &source.schema).await?);
            load.ddl_writers.push(DdlWriter::start(
                source.address.opts(),
                &source.schema,
                seed,
                writers.pause_flag(),
            ));
            load.writers.push(writers);
            load.shards.push(ShardWriter::start(source.address.opts(), seed));
        }
        Ok(load)
    }

    /// Returns the members that have exited after a disk fault. Fails if one of them crashed.
    fn exited_members(&mut self) -> Result<Vec<String>> {
        let mut ended = Vec::new();
        for name in &self.may_exit {
            if let Some(status) = self.cluster.member_mut(name)?.exit_status()? {
                // A panic or a signal is a bug, even after a disk fault.
                ensure!(
                    status.code().is_some_and(|code| code < 100),
                    "{name} crashed after a disk fault: {status}"
                );
                ended.push(name.clone());
            }
        }
        Ok(ended)
    }

    async fn restart_exited_and_wait(&mut self) -> Result<()> {
        loop {
            for name in self.exited_members()? {
                self.cluster.restart(&name)?;
            }
            match self.cluster.wait_ready().await {
                Ok(()) => return Ok(()),
                // Retry only if another member has exited after a disk fault.
                Err(error) if self.exited_members()?.is_empty() => return Err(error),
                Err(_) => {}
            }
        }
    }

    /// Waits until all members are ready and every subtask is replicating. `timeout` applies to each wait.
    pub(crate) async fn wait_healthy(&mut self, timeout: Duration) -> Result<()> {
        within(timeout, "every member to be ready", self.restart_exited_and_wait()).await?;
        for source in &self.sources {
            let what = format!("the subtask of {} to run", source.id);
            wait_until(timeout, &what, || async {
                let status =
                    self.cluster.subtask(TASK, &source.id).await?.context("no worker runs the task")?;
                ensure!(
                    status["stage"] == "Running" && status["unit"] == "Sync",
                    "the subtask's status is {status}"
                );
                Ok(true)
            })
            .await?;
        }
        Ok(())
    }
}

/// Starts the server of the source with the index `n`, and creates its schemas.
async fn start_source(n: usize, server: Server, has_gtids: bool) -> Result<SourceServer> {
    let options = DatabaseOptions { gtid: has_gtids, ..DatabaseOptions::default() };
    // Small binlog files ensure that there is always one to purge.
    let options = options.surviving_kills().line("max-binlog-size=1M");
    let options = match server {
        Server::MySql80 | Server::MySql84 | Server::MySql97 => options,
        // A replica can take the source's place only if it logs what it applies. MySQL does so by default since 8.0.
        _ => options.line("log-slave-updates=1"),
    };
    let database = Database::start(server, options).await.context("cannot start a source")?;

    let id = format!("source-{}", n + 1);
    let schema = format!("work{}", n + 1);
    let altered_schema = format!("altered{}", n + 1);
    let mut conn = database.conn().await?;
    conn.query_drop(format!("CREATE DATABASE {schema}")).await?;
    create_table(&mut conn, &schema).await?;
    shards::create(&mut conn).await?;
    altered_table::create_table(&mut conn, &altered_schema).await?;
    if n == 0 {
        history::create_table(&mut conn).await?;
    }
    conn.disconnect().await?;

    let proxy = Proxy::start(database.port()).await?;
    let address = ClientAddress::new(&database)?;
    Ok(SourceServer { id, schema, altered_schema, database, has_gtids, address, proxy })
}
