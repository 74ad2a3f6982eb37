//! Runs dm-master processes on free ports, in a temporary directory.
use std::{
    fs::File,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use dm_proto::pb::{
    CommonWorkerResponse, ListMemberRequest, OperateSourceRequest, OperateTaskRequest, OperateTaskResponse,
    QueryStatusListRequest, QueryStatusListResponse, SourceOp, StartTaskRequest, StartTaskResponse, TaskOp,
    WorkerInfo, master_client::MasterClient, members,
};
use tonic::transport::{Channel, Endpoint};

use crate::{files, wait::until};

pub(crate) use dm_tests::free_port;

/// A lease that outlasts every test, so that nothing which a test observes can be due to its expiry.
pub(crate) const ENDLESS_LEASE: Duration = Duration::from_secs(3600);
const CONFIG_FILE: &str = "master.toml";

pub(crate) struct Master {
    pub client: String,
    args: Vec<String>,
    /// The environment for the next start.
    pub env: Vec<(&'static str, &'static str)>,
    log: PathBuf,
    pub data: PathBuf,
    /// The directory of the files that arm this master's failpoints.
    holds: PathBuf,
    child: Option<Child>,
}

pub(crate) struct Cluster {
    pub masters: Vec<Master>,
    dir: Option<tempfile::TempDir>,
}

impl Master {
    fn new(dir: &Path, name: &str, client: u16, peer: u16, extra_args: &[&str]) -> Self {
        let client = format!("127.0.0.1:{client}");
        let peer = format!("http://127.0.0.1:{peer}");
        let data = dir.join(name);
        let data_dir = data.display().to_string();
        let common = [
            "--name",
            name,
            "--master-addr",
            &client,
            "--peer-urls",
            &peer,
            "--data-dir",
            &data_dir,
            "-L",
            "debug",
        ];
        let args = common.into_iter().chain(extra_args.iter().copied()).map(str::to_owned).collect();
        let log = dir.join(format!("{name}.log"));
        let holds = dir.join("holds").join(name);
        let mut master = Self { client, args, env: Vec::new(), log, data, holds, child: None };
        master.start();
        master
    }

    fn start(&mut self) {
        let log = File::options().create(true).append(true).open(&self.log).unwrap();
        let mut command = Command::new(dm_tests::program_path!("dm-master"));
        command
            .args(&self.args)
            .envs(self.env.iter().copied())
            .env("RAFT_DM_HOLD_DIR", self.holds.parent().unwrap())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        self.child = Some(command.spawn().unwrap());
    }

    fn pid(&self) -> String {
        self.child.as_ref().unwrap().id().to_string()
    }

    pub(crate) fn signal(&self, signal: &str) {
        assert!(Command::new("kill").args([signal, &self.pid()]).status().unwrap().success());
    }

    pub(crate) fn kill9(&mut self) {
        let mut child = self.child.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    pub(crate) fn restart(&mut self) {
        self.start();
    }

    /// Blocks the next task that reaches this failpoint.
    pub(crate) fn hold(&self, failpoint: &str) {
        std::fs::create_dir_all(&self.holds).unwrap();
        std::fs::write(self.holds.join(failpoint), "task").unwrap();
    }

    pub(crate) fn is_held(&self, failpoint: &str) -> bool {
        self.holds.join(failpoint).with_extension("held").exists()
    }

    pub(crate) fn release(&self, failpoint: &str) {
        std::fs::remove_file(self.holds.join(failpoint).with_extension("held")).unwrap();
    }

    pub(crate) fn add_args(&mut self, extra_args: &[&str]) {
        self.args.extend(extra_args.iter().map(|word| (*word).to_owned()));
    }

    /// Switches to a new, empty data directory for the next start.
    pub(crate) fn use_new_data_dir(&mut self) {
        let old = self.data.display().to_string();
        self.data.set_extension("new");
        let new = self.data.display().to_string();
        self.replace_arg(&old, &new);
    }

    pub(crate) fn replace_arg(&mut self, word: &str, by: &str) {
        self.args.iter_mut().filter(|w| *w == word).for_each(|w| by.clone_into(w));
    }

    /// Runs `dm-master recover`, and returns whether it succeeded and its output.
    pub(crate) fn recover(&self, from: &Path, force: bool) -> (bool, String) {
        let mut command = Command::new(dm_tests::program_path!("dm-master"));
        command.args(["recover", "--from"]).arg(from);
        if force {
            command.arg("--force-new-cluster").args(&self.args);
        }
        let output = command.output().unwrap();
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(text).unwrap())
    }

    pub(crate) fn log_text(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap()
    }

    /// Waits until the master knows a leader.
    pub(crate) async fn wait_healthy(&self) {
        until("the master to know a leader", || async {
            self.get("/health").await.filter(|text| text.contains("\"true\""))
        })
        .await;
    }

    /// Waits for the process to exit.
    pub(crate) async fn wait_for_exit(&mut self) -> ExitStatus {
        let mut child = self.child.take().unwrap();
        until("the process to exit", || {
            let status = child.try_wait().unwrap();
            async move { status }
        })
        .await
    }

    pub(crate) async fn rpc(&self) -> Option<MasterClient<Channel>> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.client)).unwrap();
        let endpoint = endpoint.connect_timeout(Duration::from_secs(1)).timeout(Duration::from_secs(60));
        let channel = endpoint.connect().await.ok()?;
        Some(MasterClient::new(channel))
    }

    /// Returns the response body of an HTTP GET, or `None` if the request fails.
    pub(crate) async fn get(&self, path: &str) -> Option<String> {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let exchange = async {
            let mut stream = tokio::net::TcpStream::connect(&self.client).await.ok()?;
            let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await.ok()?;
            let mut text = String::new();
            stream.read_to_string(&mut text).await.ok()?;
            Some(text.split_once("\r\n\r\n")?.1.to_owned())
        };
        tokio::time::timeout(Duration::from_secs(2), exchange).await.ok()?
    }

    pub(crate) async fn is_leader(&self) -> bool {
        if self.child.is_none() {
            return false;
        }
        self.get("/status").await.is_some_and(|text| text.contains("\"is_leader\":true"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for master in &mut self.masters {
            if let Some(mut child) = master.child.take() {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
        if std::thread::panicking()
            && let Some(dir) = self.dir.take()
        {
            eprintln!("logs are kept in {}", dir.keep().display());
        }
    }
}

fn create_dir() -> tempfile::TempDir {
    tempfile::Builder::new().prefix("dm-master-").tempdir().unwrap()
}

fn write_lease(dir: &Path, lease: Duration) {
    std::fs::write(dir.join(CONFIG_FILE), format!("lease-ttl = \"{}ms\"", lease.as_millis())).unwrap();
}

impl Cluster {
    pub(crate) async fn start(n: usize) -> Self {
        Self::start_with(n, &[]).await
    }

    /// Starts `n` masters with extra command-line arguments, and waits for a leader.
    pub(crate) async fn start_with(n: usize, extra_args: &[&str]) -> Self {
        Self::start_in(create_dir(), n, extra_args).await
    }

    /// Starts `n` masters with this `lease-ttl`, and waits for a leader.
    pub(crate) async fn start_with_lease(n: usize, lease: Duration) -> Self {
        let dir = create_dir();
        write_lease(dir.path(), lease);
        let config = format!("--config={}", dir.path().join(CONFIG_FILE).display());
        Self::start_in(dir, n, &[&config]).await
    }

    /// Changes the lease of [`Self::start_with_lease`] for the masters' next start.
    pub(crate) fn set_lease(&self, lease: Duration) {
        write_lease(self.dir.as_ref().unwrap().path(), lease);
    }

    async fn start_in(dir: tempfile::TempDir, n: usize, extra_args: &[&str]) -> Self {
        let ports: Vec<(u16, u16)> = (0..n).map(|_| (free_port(), free_port())).collect();
        let members: Vec<String> =
            ports.iter().enumerate().map(|(i, p)| format!("m{}=http://127.0.0.1:{}", i + 1, p.1)).collect();
        let initial = members.join(",");
        let mut masters = Vec::new();
        for (i, (client, peer)) in ports.iter().enumerate() {
            let name = format!("m{}", i + 1);
            let args = [&["--initial-cluster", initial.as_str()], extra_args].concat();
            masters.push(Master::new(dir.path(), &name, *client, *peer, &args));
        }
        let cluster = Self { masters, dir: Some(dir) };
        cluster.leader().await;
        cluster
    }

    /// Adds a master that joins through the first master's client address.
    pub(crate) async fn join(&mut self) {
        let name = format!("m{}", self.masters.len() + 1);
        let address = self.masters[0].client.clone();
        let new = self.spawn_and_join(&name, &address).await;
        self.masters.push(new);
    }

    /// Replaces a removed master with a new master of the same name. Its data directory must be empty.
    pub(crate) async fn replace(&mut self, lost: usize) {
        self.replace_via(lost, (lost + 1) % 3).await;
    }

    /// Replaces a removed master like [`Self::replace`], joining through the master `via`.
    pub(crate) async fn replace_via(&mut self, lost: usize, via: usize) {
        let (name, address) = (format!("m{}", lost + 1), self.masters[via].client.clone());
        self.masters[lost] = self.spawn_and_join(&name, &address).await;
    }

    /// Adds a master while the first master is down, and waits until its first join attempt has failed.
    pub(crate) async fn join_while_down(&mut self) {
        let name = format!("m{}", self.masters.len() + 1);
        let new = self.spawn_joining(&name, &self.masters[0].client, &[]);
        until("a failed join attempt", || async {
            new.log_text().contains("not a member of a cluster yet").then_some(())
        })
        .await;
        self.masters.push(new);
    }

    async fn spawn_and_join(&self, name: &str, address: &str) -> Master {
        let new = self.spawn_joining(name, address, &[]);
        new.wait_healthy().await;
        new
    }

    /// Starts a master with extra arguments that joins through the first master. Does not wait for the join.
    pub(crate) fn start_joining(&mut self, extra_args: &[&str]) {
        let name = format!("m{}", self.masters.len() + 1);
        self.masters.push(self.spawn_joining(&name, &self.masters[0].client, extra_args));
    }

    fn spawn_joining(&self, name: &str, address: &str, extra_args: &[&str]) -> Master {
        let dir = self.dir.as_ref().unwrap().path();
        Master::new(dir, name, free_port(), free_port(), &[&["--join", address], extra_args].concat())
    }

    /// Returns the cluster version that the leader reports.
    pub(crate) async fn version(&self) -> u64 {
        until("the leader's status", || async {
            let text = self.masters[self.leader().await].get("/status").await?;
            let rest = text.split_once("\"cluster_version\":")?.1;
            rest.split([',', '}']).next()?.parse().ok()
        })
        .await
    }

    /// Waits for an active leader and returns its index.
    pub(crate) async fn leader(&self) -> usize {
        until("a leader", || async {
            for (i, master) in self.masters.iter().enumerate() {
                if master.is_leader().await {
                    return Some(i);
                }
            }
            None
        })
        .await
    }

    pub(crate) async fn follower(&self) -> usize {
        let leader = self.leader().await;
        // Fall back to the leader if no follower is running.
        (0..self.masters.len()).find(|i| *i != leader && self.masters[*i].child.is_some()).unwrap_or(leader)
    }

    /// Returns a client connected to a follower, or to the leader if there is none.
    pub(crate) async fn via_follower(&self) -> MasterClient<Channel> {
        self.masters[self.follower().await].rpc().await.unwrap()
    }

    pub(crate) async fn create_source(&self, yaml: String) -> (bool, String, Vec<CommonWorkerResponse>) {
        self.create_source_at(yaml, "").await
    }

    /// Creates a source on `worker`, or on any worker if the name is empty.
    pub(crate) async fn create_source_at(
        &self,
        yaml: String,
        worker: &str,
    ) -> (bool, String, Vec<CommonWorkerResponse>) {
        let request = OperateSourceRequest {
            op: SourceOp::StartSource.into(),
            config: vec![yaml],
            worker_name: worker.to_owned(),
            ..Default::default()
        };
        let response = self.via_follower().await.operate_source(request).await.unwrap().into_inner();
        (response.result, response.msg, response.sources)
    }

    /// Creates the source `s1` and starts the task `t1`.
    pub(crate) async fn run_task(&self) {
        assert!(self.create_source(files::source("s1")).await.0);
        let response = self.start_task(files::task("t1", &["s1"]), &[]).await;
        assert!(response.result && response.sources[0].result, "{response:?}");
    }

    pub(crate) async fn start_task(&self, yaml: String, sources: &[&str]) -> StartTaskResponse {
        let sources = sources.iter().map(|s| (*s).to_owned()).collect();
        let request = StartTaskRequest { task: yaml, sources, ..Default::default() };
        self.via_follower().await.start_task(request).await.unwrap().into_inner()
    }

    pub(crate) async fn operate(&self, op: TaskOp, name: &str) -> OperateTaskResponse {
        let request = OperateTaskRequest { op: op.into(), name: name.into(), sources: Vec::new() };
        self.via_follower().await.operate_task(request).await.unwrap().into_inner()
    }

    pub(crate) async fn status(&self, task: &str) -> QueryStatusListResponse {
        let request = QueryStatusListRequest { name: task.into(), sources: Vec::new() };
        self.via_follower().await.query_status(request).await.unwrap().into_inner()
    }

    pub(crate) async fn workers(&self) -> Vec<WorkerInfo> {
        let request = ListMemberRequest { worker: true, ..Default::default() };
        let response = self.via_follower().await.list_member(request).await.unwrap().into_inner();
        match response.members.into_iter().next().unwrap().member.unwrap() {
            members::Member::Worker(list) => list.workers,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) async fn wait_stage(&self, worker: &str, stage: &str) {
        until(format!("{worker} to be {stage}"), || async {
            let workers = self.workers().await;
            workers.iter().any(|w| w.name == worker && w.stage == stage).then_some(())
        })
        .await;
    }

    pub(crate) fn logs(&self) -> String {
        self.masters.iter().map(Master::log_text).collect()
    }
}
