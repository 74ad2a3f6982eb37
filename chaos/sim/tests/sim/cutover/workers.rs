//! The worker of one binding. It runs the real coordinator and modelled subtasks on its last assignment.
use std::{future::poll_fn, pin::pin, sync::Arc, task::ready, time::Duration};

use dm_proto::worker::{CutoverRecord, DrainRequest, SourceReport, Stage, SubtaskReport};
use dm_state::State;
use dm_worker_cutover::{journal::Journal, protocol::Coordinator};
use dm_worker_db::failure::Failure;
use futures::future::{join, join_all};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    servers::{Checkpoint, Name, TARGET, connection_lost, send_statement},
    steps::Steps,
    world::{Defect, SharedWorld, TASK},
};

const RETRY_DELAY: Duration = Duration::from_millis(500);

pub struct Worker {
    pub task: JoinHandle<()>,
    pub shutdown: CancellationToken,
    pub frozen_until: Instant,
    pub isolated_until: Instant,
    pub report: SourceReport,
    pub report_serial: u64,
    assigned_index: u64,
    assignments: watch::Sender<Arc<State>>,
    /// Signals a new assignment or a change on a server to the subtasks.
    changes: watch::Sender<()>,
}

impl Worker {
    pub fn start(world: SharedWorld, source_id: String, epoch: u64) -> Self {
        let (assignments, changes) = (watch::Sender::new(Arc::default()), watch::Sender::new(()));
        let shutdown = CancellationToken::new();
        let process = Process {
            world,
            source_id: source_id.clone(),
            epoch,
            assigned: assignments.subscribe(),
            changes: changes.subscribe(),
            shutdown: shutdown.clone(),
        };
        Self {
            task: tokio::spawn(process.run()),
            shutdown,
            frozen_until: Instant::now(),
            isolated_until: Instant::now(),
            report: SourceReport { source_id, epoch, ..SourceReport::default() },
            report_serial: 0,
            assigned_index: 0,
            assignments,
            changes,
        }
    }

    /// Accepts the state at a log index as the assignment, unless the worker has a later one.
    pub fn assign(&mut self, index: u64, state: Arc<State>) {
        if state.binding(&self.report.source_id).is_none_or(|binding| binding.epoch != self.report.epoch) {
            self.shutdown.cancel();
        } else if index >= self.assigned_index {
            self.assigned_index = index;
            self.assignments.send_replace(state);
            self.wake();
        }
    }

    pub fn wake(&self) {
        self.changes.send_replace(());
    }
}

/// The assignment of a subtask that must run.
struct Subtask {
    task: String,
    revision: u64,
    shard: Name,
    from: Name,
    to: Name,
    start_position: usize,
    drain: Option<DrainRequest>,
}

/// A subtask's connection to the server that it has taken over.
struct Attachment {
    revision: u64,
    generation: u64,
    position: usize,
}

#[derive(Clone)]
struct Process {
    world: SharedWorld,
    source_id: String,
    epoch: u64,
    assigned: watch::Receiver<Arc<State>>,
    changes: watch::Receiver<()>,
    shutdown: CancellationToken,
}

impl Process {
    /// Runs the coordinator and the subtasks, except while the worker is frozen.
    async fn run(self) {
        let shards = self.world.lock().servers.sources();
        let subtasks = join_all(shards.iter().map(|shard| self.run_subtask(shard)));
        let mut work = Box::pin(join(self.supervise_cutover(), self.shutdown.run_until_cancelled(subtasks)));
        let mut thaw = pin!(sleep_until(Instant::now()));
        poll_fn(|context| {
            let frozen_until = self.world.lock().workers[&self.epoch].frozen_until;
            if frozen_until > Instant::now() {
                thaw.as_mut().reset(frozen_until);
                ready!(thaw.as_mut().poll(context));
            }
            work.as_mut().poll(context)
        })
        .await;
        self.world.lock().workers.remove(&self.epoch);
    }

    fn report(&self, update: impl FnOnce(&mut SourceReport)) {
        let mut world = self.world.lock();
        let worker = world.workers.get_mut(&self.epoch).unwrap();
        update(&mut worker.report);
        worker.report_serial += 1;
        world.send_report(self.epoch);
    }

    /// Returns the ID and the record of the switch that this worker coordinates.
    fn assigned_cutover(&self) -> Option<(u64, CutoverRecord)> {
        let state = self.assigned.borrow();
        let cutover = state.cutovers.get(TASK)?;
        (cutover.is_active() && cutover.coordinating_source() == self.source_id)
            .then(|| (cutover.status.id, cutover.to_record()))
    }

    /// Runs one coordinator for each switch.
    async fn supervise_cutover(&self) {
        let mut assigned = self.assigned.clone();
        while !self.shutdown.is_cancelled() {
            let Some((id, first)) = self.assigned_cutover() else {
                self.shutdown.run_until_cancelled(assigned.changed()).await;
                continue;
            };
            let ((records, record), process) = (watch::channel(first), self.clone());
            let journal =
                Journal::new(record, move |report| process.report(|all| all.cutovers = vec![report]));
            let stop = self.shutdown.child_token();
            let forward_assignments = async {
                while stop.run_until_cancelled(assigned.changed()).await.is_some()
                    && let Some((_, record)) = self.assigned_cutover().filter(|(next, _)| *next == id)
                {
                    records.send_replace(record);
                }
                stop.cancel();
            };
            let coordinator = Coordinator::new(journal, Steps::new(Arc::clone(&self.world), self.epoch));
            join(Box::pin(coordinator.run(stop.clone())), forward_assignments).await;
            self.report(|all| all.cutovers.clear());
        }
    }

    fn assigned_subtask(&self, shard: Name) -> Option<Subtask> {
        let state = self.assigned.borrow();
        let cutover = state.cutovers.get(TASK);
        let (task, from, to) = if self.source_id == shard {
            (TASK.to_owned(), shard, TARGET)
        } else {
            let cutover = cutover.filter(|cutover| cutover.status.reverse_source == self.source_id)?;
            (cutover.channels(true).into_iter().find(|channel| channel.key == shard)?.task, TARGET, shard)
        };
        let subtask = state.subtask(&task, &self.source_id)?;
        (subtask.desired == Stage::Running && !state.is_switched(&task)).then(|| Subtask {
            revision: subtask.revision,
            start_position: subtask.start_position.as_ref().map_or(0, |position| position.pos as usize),
            drain: cutover.and_then(|cutover| cutover.drain_for(&task, &self.source_id)).cloned(),
            task,
            shard,
            from,
            to,
        })
    }

    /// Replicates one shard whenever the assignment says so, and reports the drain requests that are fulfilled.
    async fn run_subtask(&self, shard: Name) {
        let (mut changes, mut attachment, mut drained) = (self.changes.clone(), None, 0);
        let reports_early = self.world.lock().defect == Some(Defect::DrainReportedEarly);
        while changes.changed().await.is_ok() {
            let previous = attachment.take();
            let Some(subtask) = self.assigned_subtask(shard) else { continue };
            if subtask.drain.as_ref().is_some_and(|drain| drain.stop && drain.id == drained) {
                continue;
            }
            let skips_rows = reports_early && subtask.drain.is_some();
            attachment = if skips_rows { previous } else { self.replicate(&subtask, previous).await.ok() };
            let applied = attachment.as_ref().map(|attachment| attachment.position as u64);
            if let Some(drain) = subtask.drain.filter(|drain| drain.id != drained)
                && (skips_rows || applied >= drain.position.map(|position| position.pos))
            {
                drained = drain.id;
                let (task, task_revision) = (subtask.task, subtask.revision);
                self.report(|all| {
                    all.subtasks.retain(|report| report.task != task);
                    all.subtasks.push(SubtaskReport { task, task_revision, drained, ..Default::default() });
                });
            }
            if attachment.is_none() {
                sleep(RETRY_DELAY).await;
                changes.mark_changed();
            }
        }
    }

    /// Applies the rest of the binlog in one fenced transaction. As in the product, a drain request is no upper limit.
    async fn replicate(
        &self,
        subtask: &Subtask,
        previous: Option<Attachment>,
    ) -> Result<Attachment, Failure> {
        let (&Subtask { shard, from, to, revision, .. }, epoch) = (subtask, self.epoch);
        let generation = self.world.lock().servers.get(to).generation;
        let attachment =
            match previous.filter(|kept| (kept.revision, kept.generation) == (revision, generation)) {
                Some(kept) => kept,
                None => self.take_over(subtask).await?,
            };
        let lag = self.world.lock().replication_lag();
        sleep(lag).await;
        let rows = match self.world.lock().servers.get(from) {
            server if server.is_up() => server.binlog.get(attachment.position..).unwrap_or_default().to_vec(),
            _ => return Err(connection_lost(from)),
        };
        if rows.is_empty() {
            return Ok(attachment);
        }
        send_statement(&self.world, to, move |world| {
            let (server, position) = (world.servers.get(to), attachment.position + rows.len());
            if server.generation != attachment.generation || server.checkpoints.get(shard)?.epoch != epoch {
                return None;
            }
            let result = server.apply(shard, &rows, position);
            world.log(format_args!("worker {epoch} on {to:?}: apply {shard} up to {position}"));
            world.check(result);
            Some(Attachment { position, ..attachment })
        })
        .await
    }

    /// Fences the previous writer. A new revision of the task replaces the checkpoint and its seal.
    async fn take_over(&self, subtask: &Subtask) -> Result<Attachment, Failure> {
        let (&Subtask { shard, to, revision, start_position, .. }, epoch) = (subtask, self.epoch);
        send_statement(&self.world, to, move |world| {
            let server = world.servers.get(to);
            let mut found = server.checkpoints.get(shard).copied().unwrap_or_default();
            if server.meta_tables_dropped || found.epoch > epoch {
                return None;
            }
            if found.revision != revision {
                found = Checkpoint { revision, position: start_position, ..Checkpoint::default() };
            }
            server.checkpoints.insert(shard, Checkpoint { epoch, ..found });
            server.flush();
            (!found.is_sealed).then_some(Attachment {
                revision,
                generation: server.generation,
                position: found.position,
            })
        })
        .await
    }
}
