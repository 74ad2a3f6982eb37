//! A simulated worker without databases, which accepts every assignment and reports it as running.
use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use dm_proto::{
    pb::{RegisterWorkerRequest, master_client::MasterClient},
    worker::{
        AssignedCutover, Assignment, Authority, CheckCutoverResponse, CheckRequest, CheckResponse,
        DefinitionRequest, DefinitionResponse, DiffDetailsRequest, DiffDetailsResponse, Down, ExamineRequest,
        ExamineResponse, Hello, MetaStage, Pong, PurgeRelayAnswer, PurgeRelayOrder, Report, SourceEnd,
        SourceReport, SubtaskReport, SyncProgress, TablesRequest, TablesResponse, Up, down, up,
        worker_session_server::{WorkerSession, WorkerSessionServer},
    },
};
use futures::Stream;
use parking_lot::Mutex;
use tokio::{net::TcpListener, runtime::Runtime, sync::mpsc, time::MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    Request, Response, Status, Streaming,
    transport::{Channel, server::TcpIncoming},
};

/// Real workers report at least this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The total traffic between all workers and the leader.
#[derive(Default)]
pub(super) struct Traffic {
    pub bytes: AtomicU64,
    pub messages: AtomicU64,
}

impl Traffic {
    fn count(&self, message: &impl prost::Message) {
        self.bytes.fetch_add(message.encoded_len() as u64, Ordering::Relaxed);
        self.messages.fetch_add(1, Ordering::Relaxed);
    }
}

#[derive(Default)]
struct WorkerState {
    authority: Authority,
    assignment: Assignment,
    /// The id of the leader's last request for the sources' binlog end positions.
    question: u64,
}

#[derive(Clone)]
struct Service {
    name: String,
    incarnation: u64,
    frozen: Arc<AtomicBool>,
    state: Arc<Mutex<WorkerState>>,
    traffic: Arc<Traffic>,
}

/// One simulated process.
pub(super) struct Worker {
    service: Service,
    address: String,
    runtime: Option<Runtime>,
}

impl Worker {
    /// Starts a simulated worker on a free port.
    pub(super) fn start(name: &str, incarnation: u64, traffic: Arc<Traffic>) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let service = Service {
            name: name.to_owned(),
            incarnation,
            frozen: Arc::default(),
            state: Arc::default(),
            traffic,
        };

        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?.to_string();
        let server =
            tonic::transport::Server::builder().add_service(WorkerSessionServer::new(service.clone()));
        runtime.spawn(async move {
            let listener = TcpListener::from_std(listener)?;
            // Real workers set this option too. Without it, a report can wait 40 ms for a delayed ACK.
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            anyhow::Ok(server.serve_with_incoming(incoming).await?)
        });
        Ok(Self { service, address, runtime: Some(runtime) })
    }

    /// Registers the worker with the masters.
    pub(super) async fn register(&self, master: &mut MasterClient<Channel>) -> Result<()> {
        let name = self.service.name.clone();
        let mut request = Request::new(RegisterWorkerRequest { name, address: self.address.clone() });
        let incarnation = self.service.incarnation.to_string().parse()?;
        request.metadata_mut().insert("raftdm-incarnation", incarnation);
        let response = master.register_worker(request).await?.into_inner();
        ensure!(response.result, "{}: {}", self.service.name, response.msg);
        Ok(())
    }

    /// Returns the number of sources assigned to the worker.
    pub(super) fn source_count(&self) -> usize {
        self.service.state().assignment.sources.len()
    }

    /// Freezes or resumes the worker, like SIGSTOP and SIGCONT.
    pub(super) fn freeze(&self, frozen: bool) {
        self.service.frozen.store(frozen, Ordering::Relaxed);
    }
}

impl Drop for Worker {
    /// Closes the worker's port and connections, like SIGKILL.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Service {
    fn state(&self) -> parking_lot::MutexGuard<'_, WorkerState> {
        self.state.lock()
    }

    fn report(&self) -> Report {
        let state = self.state();
        let sources = state.assignment.sources.iter().map(|source| SourceReport {
            source_id: source.source_id.clone(),
            epoch: source.epoch,
            subtasks: source.subtasks.iter().map(subtask_report).collect(),
            end: Some(SourceEnd { question: state.question, known: true, ..SourceEnd::default() }),
            ..SourceReport::default()
        });
        Report { obeyed: Some(state.authority.clone()), sources: sources.collect(), ..Report::default() }
    }

    async fn run_session(
        self,
        mut down: Streaming<Down>,
        up: mpsc::Sender<Result<Up, Status>>,
    ) -> Result<()> {
        let send = async |body| {
            let message = Up { incarnation: self.incarnation, body: Some(body) };
            self.traffic.count(&message);
            up.send(Ok(message)).await.context("the leader disconnected")
        };

        let seen = Some(self.state().authority.clone());
        send(up::Body::Hello(Hello {
            worker: self.name.clone(),
            seen,
            keeps_configs: true,
            answers_questions: true,
            uptime_ms: 1,
            ..Hello::default()
        }))
        .await?;

        let mut tick = tokio::time::interval(REPORT_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let message = tokio::select! {
                _ = tick.tick() => None,
                message = down.message() => Some(message?.context("the leader has ended the session")?),
            };
            while self.frozen.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            if let Some(message) = &message {
                self.traffic.count(message);
            }

            match message.map(|m| (m.authority.unwrap_or_default(), m.body)) {
                Some((_, Some(down::Body::Ping(ping)))) => {
                    send(up::Body::Pong(Pong { id: ping.id })).await?;
                    continue;
                }
                Some((authority, Some(down::Body::Assignment(assignment)))) => {
                    let mut state = self.state();
                    state.authority = authority;
                    state.assignment = assignment;
                }
                Some((_, Some(down::Body::Question(question)))) => self.state().question = question.id,
                _ => {}
            }
            send(up::Body::Report(self.report())).await?;
        }
    }
}

fn subtask_report(wanted: &dm_proto::worker::Subtask) -> SubtaskReport {
    let (stage, meta) = match wanted.meta() {
        MetaStage::MetaNone => (dm_proto::worker::Stage::New, MetaStage::MetaCreating),
        MetaStage::MetaCreating => (dm_proto::worker::Stage::New, MetaStage::MetaCreated),
        MetaStage::MetaCreated => (wanted.desired(), MetaStage::MetaCreated),
    };
    // Use positions of realistic length, because traffic is measured.
    let gtid = "6f6a0e5c-95c0-11ee-b9d1-0242ac120002:1-123456789";
    let sync = SyncProgress {
        source_binlog: "(mysql-bin.000123, 123456789)".into(),
        source_binlog_gtid: gtid.into(),
        applied_binlog: "(mysql-bin.000123, 123456789)".into(),
        applied_binlog_gtid: gtid.into(),
        total_events: 123_456_789,
        total_rows: 123_456_789,
        synced: true,
        reached_end: true,
        transactions: 12_345_678,
        ..Default::default()
    };
    SubtaskReport {
        task: wanted.task.clone(),
        task_revision: wanted.task_revision,
        resume_serial: wanted.resume_serial,
        stage: stage.into(),
        unit: dm_proto::UnitKind::Sync.into(),
        meta_wanted: meta.into(),
        sync: Some(sync),
        ..Default::default()
    }
}

#[tonic::async_trait]
impl WorkerSession for Service {
    type SessionStream = Pin<Box<dyn Stream<Item = Result<Up, Status>> + Send>>;

    async fn session(
        &self,
        request: Request<Streaming<Down>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let (up, outgoing) = mpsc::channel(16);
        let this = self.clone();
        tokio::spawn(async move {
            // The error does not matter, because the leader opens a new session.
            let _ = this.run_session(request.into_inner(), up).await;
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing))))
    }

    async fn check(&self, _: Request<CheckRequest>) -> Result<Response<CheckResponse>, Status> {
        Ok(Response::new(CheckResponse::default()))
    }

    async fn definition(
        &self,
        _: Request<DefinitionRequest>,
    ) -> Result<Response<DefinitionResponse>, Status> {
        Err(Status::unimplemented("definition"))
    }

    async fn check_cutover(
        &self,
        _: Request<AssignedCutover>,
    ) -> Result<Response<CheckCutoverResponse>, Status> {
        Err(Status::unimplemented("this worker runs no cutovers"))
    }

    async fn diff_details(
        &self,
        _: Request<DiffDetailsRequest>,
    ) -> Result<Response<DiffDetailsResponse>, Status> {
        Err(Status::unimplemented("this worker runs no diffs"))
    }

    async fn subtask_tables(
        &self,
        _: Request<dm_proto::worker::SubtaskTablesRequest>,
    ) -> Result<Response<dm_proto::worker::SubtaskTablesResponse>, Status> {
        Err(Status::unimplemented("this worker has no tables"))
    }

    async fn purge_relay(&self, _: Request<PurgeRelayOrder>) -> Result<Response<PurgeRelayAnswer>, Status> {
        Err(Status::unimplemented("purge_relay"))
    }

    async fn check_target(&self, _: Request<CheckRequest>) -> Result<Response<CheckResponse>, Status> {
        Ok(Response::new(CheckResponse::default()))
    }

    async fn examine(&self, _: Request<ExamineRequest>) -> Result<Response<ExamineResponse>, Status> {
        Err(Status::unimplemented("examine"))
    }

    async fn tables(&self, _: Request<TablesRequest>) -> Result<Response<TablesResponse>, Status> {
        Err(Status::unimplemented("tables"))
    }
}
