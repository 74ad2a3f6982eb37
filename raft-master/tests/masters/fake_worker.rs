//! A scripted worker that implements the session protocol without a database.
use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::{
    pb::{RegisterWorkerRequest, RegisterWorkerResponse},
    worker::{
        AssignedCutover, Assignment, Authority, CheckCutoverResponse, CheckItem, CheckRequest, CheckResponse,
        DefinitionRequest, DefinitionResponse, DiffDetailsRequest, DiffDetailsResponse, Down, ExamineRequest,
        ExamineResponse, Hello, MetaStage, Pong, PurgeRelayAnswer, PurgeRelayOrder, RelayReport, Report,
        ShardReport, SourceEnd, SourceReport, Stage, SubtaskReport, SyncProgress, TableTarget, TablesRequest,
        TablesResponse, Up, down, up,
        worker_session_server::{WorkerSession, WorkerSessionServer},
    },
};
use parking_lot::Mutex;
use tokio::{runtime::Runtime, sync::mpsc, time::MissedTickBehavior};
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream, wrappers::TcpListenerStream};
use tonic::{Request, Response, Status, Streaming};

use crate::{
    cluster::{Cluster, free_port},
    fake_cutover::CutoverScript,
    fake_diff::DiffScript,
    wait::until,
};

#[derive(Default)]
pub(crate) struct Script {
    /// Whether the worker stops reading and sending messages, as under SIGSTOP.
    pub silent: bool,
    /// The result of every pre-check.
    pub check: Vec<CheckItem>,
    pub checks: Vec<CheckRequest>,
    /// The result of every check of a target, and the number of these checks.
    pub target_check: Vec<CheckItem>,
    pub target_checks: usize,
    /// While this is true, pre-checks block.
    pub holds_checks: bool,
    /// The highest authority seen.
    pub seen: Authority,
    /// The authorities of rejected messages, which were outdated or from another cluster.
    pub stale: Vec<Authority>,
    /// The current assignment.
    pub assignment: Assignment,
    /// The last assignment of the previous cluster.
    previous: Option<dm_proto::worker::LastAssignment>,
    /// Every assigned (source, epoch) with its arrival time, in order.
    pub epochs: Vec<(String, u64, Instant)>,
    /// The epoch found on the target. It is reported if it exceeds the assigned epoch.
    pub epoch_in_target: u64,
    /// Error that subtasks stop with.
    pub fail: Option<dm_proto::worker::ProcessError>,
    /// The report on merged tables.
    pub shards: Option<ShardReport>,
    /// The connection error reported for every source.
    pub source_error: Option<dm_proto::worker::ProcessError>,
    pub leaving: bool,
    /// Whether subtasks stay in the stage New.
    pub hold: bool,
    /// Whether unassigned sources are still reported, as if they were draining.
    pub drains: bool,
    /// The target error that keeps a stopped task in the stage Stopping.
    pub lingers: Option<dm_proto::worker::ProcessError>,
    /// The reports of the subtasks that are held by `lingers`.
    lingering: Vec<SourceReport>,
    /// The reports of the sources that are held by `drains`.
    draining: Vec<SourceReport>,
    /// The id of the last request for the sources' binlog positions. An earlier version does not respond to
    /// these requests.
    pub question: u64,
    pub earlier_version: bool,
    /// The format reported in the hello message, or 0 for none.
    pub checkpoint_format: u32,
    /// Whether requests for the binlog position go unanswered, as if the sources hung.
    pub sources_hang: bool,
    /// The number of pings received.
    pub pings: u64,
    /// The tasks that were assigned with `remove_meta`.
    pub remove_meta_tasks: BTreeSet<String>,
    /// Meta stages that were seen committed, in order.
    pub metas: Vec<MetaStage>,
    pub diff: DiffScript,
    pub cutover: CutoverScript,
    pub findings: Vec<dm_proto::worker::ProcessError>,
    pub lag_seconds: u64,
}

pub(crate) struct FakeWorker {
    pub name: String,
    pub address: String,
    pub incarnation: u64,
    pub script: Arc<Mutex<Script>>,
    runtime: Option<Runtime>,
}

#[derive(Clone)]
struct Service {
    name: String,
    incarnation: u64,
    script: Arc<Mutex<Script>>,
}

impl Drop for FakeWorker {
    fn drop(&mut self) {
        self.kill();
    }
}

impl FakeWorker {
    /// Starts listening, without registering.
    pub(crate) fn start(name: &str, address: Option<String>, incarnation: u64) -> Self {
        let address = address.unwrap_or_else(|| format!("127.0.0.1:{}", free_port()));
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let script = Arc::new(Mutex::new(Script::default()));
        let service = Service { name: name.to_owned(), incarnation, script: script.clone() };
        let std_listener = std::net::TcpListener::bind(&address).unwrap();
        std_listener.set_nonblocking(true).unwrap();
        runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(std_listener).unwrap();
            let service = WorkerSessionServer::new(service).max_decoding_message_size(usize::MAX);
            let server = tonic::transport::Server::builder().add_service(service);
            server.serve_with_incoming(TcpListenerStream::new(listener)).await.unwrap();
        });
        Self { name: name.to_owned(), address, incarnation, script, runtime: Some(runtime) }
    }

    pub(crate) async fn register(&self, cluster: &Cluster) -> RegisterWorkerResponse {
        let mut request =
            Request::new(RegisterWorkerRequest { name: self.name.clone(), address: self.address.clone() });
        request.metadata_mut().insert("raftdm-incarnation", self.incarnation.to_string().parse().unwrap());
        cluster.via_follower().await.register_worker(request).await.unwrap().into_inner()
    }

    /// Starts a worker, registers it through a follower, and waits until it is listed as free.
    pub(crate) async fn join(cluster: &Cluster, name: &str, incarnation: u64) -> Self {
        let worker = Self::start(name, None, incarnation);
        let response = worker.register(cluster).await;
        assert!(response.result, "{}", response.msg);
        cluster.wait_stage(name, "free").await;
        worker
    }

    /// Simulates a killed process: closes the port and all connections.
    pub(crate) fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }

    pub(crate) fn with<R>(&self, f: impl FnOnce(&mut Script) -> R) -> R {
        f(&mut self.script.lock())
    }

    /// Returns the epoch under which this worker owns the source, if it does.
    pub(crate) fn epoch(&self, source: &str) -> Option<u64> {
        self.with(|s| s.assignment.sources.iter().find(|x| x.source_id == source).map(|x| x.epoch))
    }

    pub(crate) async fn wait_epoch_above(&self, source: &str, above: u64) -> u64 {
        until(format!("{} to own {source} with an epoch above {above}", self.name), || async {
            self.epoch(source).filter(|e| *e > above)
        })
        .await
    }

    pub(crate) async fn wait_unassigned(&self, source: &str) {
        until(format!("{} to lose {source}", self.name), || async {
            self.epoch(source).is_none().then_some(())
        })
        .await;
    }
}

impl Script {
    /// Returns a pong for a ping, and a report for any other message or for a tick.
    fn respond(&mut self, message: Option<Down>, incarnation: u64) -> up::Body {
        match message.map(|message| (message.authority.unwrap_or_default(), message.body)) {
            Some((_, Some(down::Body::Ping(ping)))) => {
                self.pings += 1;
                return up::Body::Pong(Pong { id: ping.id });
            }
            Some((authority, Some(down::Body::Assignment(assignment)))) => {
                self.receive_assignment(authority, assignment, incarnation);
            }
            Some((_, Some(down::Body::Question(question)))) => self.question = question.id,
            _ => {}
        }
        up::Body::Report(self.report())
    }

    fn last_assignment(&self) -> dm_proto::worker::LastAssignment {
        dm_proto::worker::LastAssignment {
            cluster_id: self.seen.cluster_id.clone(),
            epoch_counter: self.seen.epoch_counter,
            sources: self.assignment.summarise(),
            ..Default::default()
        }
    }

    fn receive_assignment(&mut self, authority: Authority, assignment: Assignment, incarnation: u64) {
        let ours = self.seen.cluster_id == authority.cluster_id;
        let older = ours && (authority.term, authority.revision) < (self.seen.term, self.seen.revision);
        let follows =
            self.seen.cluster_id.is_empty() || authority.former_clusters.contains(&self.seen.cluster_id);
        if older || !(ours || follows) || assignment.incarnation != incarnation {
            self.stale.push(authority);
            return;
        }
        if !ours {
            self.previous = Some(self.last_assignment());
        }
        self.seen = authority;
        let known: BTreeMap<String, u64> =
            self.assignment.sources.iter().map(|s| (s.source_id.clone(), s.epoch)).collect();
        for source in &assignment.sources {
            if known.get(&source.source_id) != Some(&source.epoch) {
                self.epochs.push((source.source_id.clone(), source.epoch, Instant::now()));
            }
            for subtask in &source.subtasks {
                if subtask.remove_meta {
                    self.remove_meta_tasks.insert(subtask.task.clone());
                }
                if self.metas.last() != Some(&subtask.meta()) {
                    self.metas.push(subtask.meta());
                }
            }
        }
        if let Some(error) = &self.lingers {
            let mut stopped = self.report().sources;
            for subtask in stopped.iter_mut().flat_map(|s| &mut s.subtasks) {
                subtask.set_stage(Stage::Stopping);
                subtask.errors = vec![error.clone()];
            }
            self.lingering = stopped;
        }
        if self.drains {
            let mut lost = self.report().sources;
            lost.retain(|old| !assignment.sources.iter().any(|s| s.source_id == old.source_id));
            self.draining = lost;
        }
        self.assignment = assignment;
    }

    fn report(&self) -> Report {
        let sources = self.assignment.sources.iter().map(|source| {
            let subtasks = source.subtasks.iter().map(|subtask| {
                let (stage, wanted) = match subtask.meta() {
                    MetaStage::MetaNone => (Stage::New, MetaStage::MetaCreating),
                    MetaStage::MetaCreating => (Stage::New, MetaStage::MetaCreated),
                    MetaStage::MetaCreated => (subtask.desired(), MetaStage::MetaCreated),
                };
                let stage = match (&self.fail, self.hold) {
                    (Some(_), _) => Stage::Paused,
                    (None, true) => Stage::New,
                    (None, false) => stage,
                };
                SubtaskReport {
                    task: subtask.task.clone(),
                    task_revision: subtask.task_revision,
                    resume_serial: subtask.resume_serial,
                    stage: stage.into(),
                    unit: "Sync".into(),
                    meta_wanted: wanted.into(),
                    errors: self.fail.iter().cloned().collect(),
                    shards: self.shards.clone(),
                    findings: self.findings.clone(),
                    drained: subtask.drain.as_ref().map_or(0, |drain| drain.id),
                    diff: subtask.diff.as_ref().map(|diff| self.diff.progress(diff)),
                    verification: self.diff.verification.clone(),
                    epoch_found: if self.epoch_in_target > source.epoch { self.epoch_in_target } else { 0 },
                    sync: Some(SyncProgress {
                        synced: true,
                        reached_end: true,
                        total_rows: 7,
                        seconds_behind: self.lag_seconds,
                        ..Default::default()
                    }),
                    ..Default::default()
                }
            });
            SourceReport {
                cutovers: source.cutovers.iter().map(|cutover| self.cutover.report(cutover)).collect(),
                source_id: source.source_id.clone(),
                epoch: source.epoch,
                subtasks: subtasks.collect(),
                error: self.source_error.clone(),
                end: (!self.earlier_version).then(|| SourceEnd {
                    question: if self.sources_hang { 0 } else { self.question },
                    ..Default::default()
                }),
                relay: source.relay.filter(|r| r.desired() != Stage::Stopped).map(|r| RelayReport {
                    stage: r.desired,
                    resume_serial: r.resume_serial,
                    relay_binlog: "(b.000001, 4)".into(),
                    ..Default::default()
                }),
            }
        });
        let draining = self.draining.iter().filter(|_| self.drains).cloned();
        let mut sources: Vec<SourceReport> = sources.chain(draining).collect();
        for source in &mut sources {
            let lingering = self.lingering.iter().filter(|s| s.source_id == source.source_id);
            let gone = lingering.flat_map(|s| &s.subtasks).filter(|old| {
                let wanted = self.assignment.sources.iter().flat_map(|s| &s.subtasks);
                !wanted.into_iter().any(|s| s.task == old.task)
            });
            source.subtasks.extend(gone.cloned().collect::<Vec<_>>());
        }
        Report { obeyed: Some(self.seen.clone()), sources, leaving: self.leaving, ..Report::default() }
    }
}

#[tonic::async_trait]
impl WorkerSession for Service {
    type SessionStream = Pin<Box<dyn Stream<Item = Result<Up, Status>> + Send>>;

    async fn session(
        &self,
        request: Request<Streaming<Down>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let mut down = request.into_inner();
        let (up, outgoing) = mpsc::channel(16);
        let this = self.clone();
        tokio::spawn(async move {
            let wrap = |body| Ok(Up { incarnation: this.incarnation, body: Some(body) });
            let (seen, earlier, checkpoint_format) = {
                let script = this.script.lock();
                (script.seen.clone(), script.earlier_version, script.checkpoint_format)
            };
            let last_assignments = {
                let script = this.script.lock();
                [script.last_assignment()].into_iter().chain(script.previous.clone()).collect()
            };
            let hello = Hello {
                last_assignments,
                runs_diffs: !earlier,
                runs_cutovers: !earlier,
                cutover_format: if earlier { 0 } else { dm_proto::cutover::PLAN_FORMAT },
                worker: this.name.clone(),
                seen: Some(seen),
                keeps_configs: false,
                answers_questions: !earlier,
                uptime_ms: 1,
                checkpoint_format,
                ..Hello::default()
            };
            if up.send(wrap(up::Body::Hello(hello))).await.is_err() {
                return;
            }
            let mut tick = tokio::time::interval(Duration::from_millis(200));
            tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                let message = tokio::select! {
                    _ = tick.tick() => None,
                    message = down.next() => match message {
                        Some(Ok(message)) => Some(message),
                        _ => return,
                    },
                };
                while this.script.lock().silent {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                let response = this.script.lock().respond(message, this.incarnation);
                if up.send(wrap(response)).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing))))
    }

    async fn check(&self, request: Request<CheckRequest>) -> Result<Response<CheckResponse>, Status> {
        self.script.lock().checks.push(request.into_inner());
        until("the pre-check to be unblocked", || async { (!self.script.lock().holds_checks).then_some(()) })
            .await;
        Ok(Response::new(CheckResponse {
            items: self.script.lock().check.clone(),
            ..CheckResponse::default()
        }))
    }

    async fn definition(
        &self,
        _: Request<DefinitionRequest>,
    ) -> Result<Response<DefinitionResponse>, Status> {
        Err(Status::unimplemented("definition"))
    }

    async fn check_cutover(
        &self,
        request: Request<AssignedCutover>,
    ) -> Result<Response<CheckCutoverResponse>, Status> {
        Ok(Response::new(self.script.lock().cutover.check(request.into_inner())))
    }

    async fn diff_details(
        &self,
        request: Request<DiffDetailsRequest>,
    ) -> Result<Response<DiffDetailsResponse>, Status> {
        let (script, request) = (self.script.lock(), request.into_inner());
        let subtasks = script.assignment.sources.iter().flat_map(|source| &source.subtasks);
        let diff = subtasks.filter_map(|subtask| subtask.diff.as_ref()).find(|diff| diff.id == request.id);
        Ok(Response::new(script.diff.details(diff.ok_or_else(|| Status::not_found("diff"))?, &request)))
    }

    async fn subtask_tables(
        &self,
        _: Request<dm_proto::worker::SubtaskTablesRequest>,
    ) -> Result<Response<dm_proto::worker::SubtaskTablesResponse>, Status> {
        Err(Status::unimplemented("subtask_tables"))
    }

    async fn purge_relay(&self, _: Request<PurgeRelayOrder>) -> Result<Response<PurgeRelayAnswer>, Status> {
        Ok(Response::new(PurgeRelayAnswer { files: 1, ..Default::default() }))
    }

    async fn check_target(&self, _: Request<CheckRequest>) -> Result<Response<CheckResponse>, Status> {
        let mut script = self.script.lock();
        if script.earlier_version {
            return Err(Status::unimplemented("check_target"));
        }
        script.target_checks += 1;
        Ok(Response::new(CheckResponse { items: script.target_check.clone(), ..CheckResponse::default() }))
    }

    async fn examine(&self, _: Request<ExamineRequest>) -> Result<Response<ExamineResponse>, Status> {
        Err(Status::unimplemented("examine"))
    }

    /// Reports one table, which every task replicates into the schema `d`.
    async fn tables(&self, _: Request<TablesRequest>) -> Result<Response<TablesResponse>, Status> {
        let place = ["shop", "orders", "d", "orders"].map(str::to_owned);
        let [schema, table, target_schema, target_table] = place;
        let tables = vec![TableTarget { schema: schema.clone(), table, target_schema, target_table }];
        Ok(Response::new(TablesResponse { schemas: vec![schema], tables, error: None }))
    }
}
