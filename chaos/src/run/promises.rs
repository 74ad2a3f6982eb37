//! Checks that the cluster survives the failures that its status promises to tolerate.
//!
//! A trial waits until the promise has held for some seconds, lets the failure happen, and requires the cluster to work
//! before anything is healed.
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dm_net::Security;
use dm_proto::{
    CHAOS_DOCUMENT_KIND, FindingKind,
    pb::{DocumentOp, GetOverviewRequest, OperateDocumentRequest, StandbyState, master_client::MasterClient},
};
use dm_tests::{wait_until, within};
use futures::future::select_ok;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Channel;

use super::{
    fault::Fault,
    inject::{Victim, heal, inject},
    masters::clients,
    system::{System, WriteLoad},
    timeline::Timeline,
    timeouts::HEALTHY_TIMEOUT,
};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A promise counts once every sample of this period has contained it.
const PROMISE_AGE: Duration = Duration::from_secs(5);
/// The time that the status has to take a new fault between masters into account. It needs less than half of this.
const NOTICE_TIME: Duration = Duration::from_secs(25);
const SURVIVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// A kind of failure that the status can promise to tolerate.
#[derive(Clone, Copy, Debug)]
enum Promise {
    /// Another master can fail.
    SpareMaster,
    /// Every source has a worker that could take over.
    StandbyWorker,
}

/// The latest response to a request for the status. A failed request promises nothing.
#[derive(Clone, Debug)]
struct Sample {
    requested_at: Instant,
    leader: String,
    spare_master_since: Option<Instant>,
    standby_worker_since: Option<Instant>,
}

impl Sample {
    /// Returns since when every sample has contained `promise`.
    fn promised_since(&self, promise: Promise) -> Option<Instant> {
        match promise {
            Promise::SpareMaster => self.spare_master_since,
            Promise::StandbyWorker => self.standby_worker_since,
        }
    }
}

/// How a fault cycle tests the promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trial {
    /// The cycle's own fault takes a master out of service, which the status has promised to tolerate.
    MasterFault,
    /// The cycle's own fault takes a worker out of service, and the status has promised a standby worker.
    WorkerFault,
    /// A master fails on top of the cycle's faults, if the status still promises to tolerate that after this delay.
    AddedFailure { delay: Duration },
}

/// Samples the status throughout a run, and puts its promise to the test.
pub(crate) struct Promises {
    samples: watch::Receiver<Sample>,
    _sampler: AbortOnDropHandle<()>,
    masters: Vec<MasterClient<Channel>>,
    random: StdRng,
    timeline: Timeline,
    /// A scenario without faults of masters gets none from the trials either.
    may_disturb_masters: bool,
    /// The number of trials that the masters have survived.
    pub kept_by_masters: u64,
    /// The number of trials in which a standby worker has taken over.
    pub kept_by_workers: u64,
}

impl Promises {
    /// Starts to sample the status. `faults` are those of the scenario.
    pub(crate) fn start(system: &System, faults: &[Fault], seed: u64, timeline: Timeline) -> Result<Self> {
        let masters = clients(&Security::default(), &system.cluster.master_addrs(), REQUEST_TIMEOUT)?;
        let first = Sample {
            requested_at: Instant::now(),
            leader: String::new(),
            spare_master_since: None,
            standby_worker_since: None,
        };
        let (sender, samples) = watch::channel(first);
        Ok(Self {
            samples,
            _sampler: AbortOnDropHandle::new(tokio::spawn(sample_status(masters.clone(), sender))),
            masters,
            random: StdRng::seed_from_u64(seed),
            timeline,
            may_disturb_masters: faults.iter().any(|fault| !fault.can_overlap(Fault::LeaderKill)),
            kept_by_masters: 0,
            kept_by_workers: 0,
        })
    }

    /// Decides whether the cycle that is about to inject `faults` includes a trial.
    pub(crate) async fn plan_trial(&mut self, faults: &[Fault]) -> Result<Option<Trial>> {
        // A trial prolongs the faults, and the short ones find other bugs. Even a short run should have one of each kind.
        let is_drawn = self.random.random_ratio(1, 3);

        // A second fault could keep the successor from its servers.
        if let [fault] = faults
            && fault.expected_finding() == Some(FindingKind::WorkerOffline)
            && (is_drawn || self.kept_by_workers == 0)
            && self.is_standby_promised().await?
        {
            return Ok(Some(Trial::WorkerFault));
        }

        let is_chosen = is_drawn || self.kept_by_masters == 0;
        if faults.iter().any(|fault| fault.expected_finding() == Some(FindingKind::MasterOffline)) {
            let is_promised =
                is_chosen && self.lasting_promise(Promise::SpareMaster, Instant::now()).await?.is_some();
            return Ok(is_promised.then_some(Trial::MasterFault));
        }

        let delay = match faults {
            [fault] if fault.separates_pair() => NOTICE_TIME,
            [Fault::MastersSlow | Fault::MastersHalfOpen] if is_chosen => NOTICE_TIME,
            // These faults do not change what the masters can survive.
            _ if is_chosen && faults.iter().all(|fault| fault.can_overlap(Fault::LeaderKill)) => {
                Duration::ZERO
            }
            _ => return Ok(None),
        };
        Ok(self.may_disturb_masters.then_some(Trial::AddedFailure { delay }))
    }

    /// Returns whether the status has promised for some seconds that every source has a worker that could take over.
    pub(crate) async fn is_standby_promised(&mut self) -> Result<bool> {
        Ok(self.lasting_promise(Promise::StandbyWorker, Instant::now()).await?.is_some())
    }

    /// Waits until every source has left the `failed` worker and delivers rows. Fails if the promise is broken.
    pub(crate) async fn require_takeover(
        &mut self,
        system: &System,
        load: &WriteLoad,
        failed: &str,
    ) -> Result<()> {
        let taking_over = wait_for_other_workers(system, load, failed);
        within(SURVIVAL_TIMEOUT, "wait for the rows of a successor", taking_over).await.with_context(
            || format!("the status promised a standby worker, but none has taken over from {failed}"),
        )?;

        self.kept_by_workers += 1;
        self.timeline.record(format!("the promise is kept: other workers deliver the rows of {failed}"));
        Ok(())
    }

    /// Kills or freezes a master on top of the active faults, if the status promises to tolerate that after `earliest`.
    /// `pair` has the masters that these faults separate, if any. Returns false if the status has promised nothing, and
    /// fails if the promise is broken.
    pub(crate) async fn add_master_failure(
        &mut self,
        system: &mut System,
        earliest: Instant,
        pair: &[String],
    ) -> Result<bool> {
        let Some(sample) = self.lasting_promise(Promise::SpareMaster, Instant::now().max(earliest)).await?
        else {
            self.timeline.record("the status promises to tolerate no master failure".to_owned());
            return Ok(false);
        };

        // The worst failure is that of the master which connects the pair, or else that of the leader.
        let mut candidates = system.cluster.names(true);
        candidates.retain(|name| !pair.contains(name));
        if candidates.contains(&sample.leader) && self.random.random_ratio(2, 3) {
            candidates = vec![sample.leader];
        }
        let victim = candidates.choose(&mut self.random).context("no master")?.clone();
        let (fault, failure) = if self.random.random() {
            (Fault::LeaderKill, format!("a kill of {victim}"))
        } else {
            (Fault::LeaderFreeze, format!("a freeze of {victim}"))
        };

        self.timeline.record(format!("testing the promise of the status with {failure}"));
        let action = inject(system, fault, Victim::Member(victim), &mut self.random).await?;
        let survived = self.require_commit(&failure).await;
        heal(system, action).await?;
        survived.map(|()| true)
    }

    /// Returns a sample from after `earliest` in which `promise` has held for [`PROMISE_AGE`], unless the status lacks it
    /// at that time or withdraws it.
    async fn lasting_promise(&mut self, promise: Promise, earliest: Instant) -> Result<Option<Sample>> {
        let Some(since) = self.sample_after(earliest).await?.promised_since(promise) else { return Ok(None) };
        let sample = self.sample_after(since + PROMISE_AGE).await?;
        Ok((sample.promised_since(promise) == Some(since)).then_some(sample))
    }

    async fn sample_after(&mut self, earliest: Instant) -> Result<Sample> {
        let sampled = async {
            let sample = self.samples.wait_for(|sample| sample.requested_at >= earliest).await?;
            anyhow::Ok(sample.clone())
        };
        within(HEALTHY_TIMEOUT, "sample the status", sampled).await
    }

    /// Waits until a leader has committed a change in spite of `failure`. Fails if the promise is broken.
    pub(crate) async fn require_commit(&mut self, failure: &str) -> Result<()> {
        let request = OperateDocumentRequest {
            op: DocumentOp::PutDocument.into(),
            kind: CHAOS_DOCUMENT_KIND.to_owned(),
            name: "promise".to_owned(),
            text: format!("at: {}\n", self.timeline.seconds(Instant::now())),
            overwrite: false,
        };

        let committed = wait_until(SURVIVAL_TIMEOUT, "a leader to commit a change", async || {
            // A frozen or isolated master would delay the requests to the others.
            let attempts =
                self.masters.iter().map(|master| Box::pin(commit(master.clone(), request.clone())));
            select_ok(attempts).await?;
            Ok(true)
        });
        committed.await.with_context(|| {
            format!(
                "the status promised to tolerate a master failure, but the cluster did not survive {failure}"
            )
        })?;

        self.kept_by_masters += 1;
        self.timeline.record("the promise is kept: a leader has committed a change".to_owned());
        Ok(())
    }
}

/// Waits until every source replicates on another worker than `excluded`.
pub(super) async fn wait_for_other_workers(system: &System, load: &WriteLoad, excluded: &str) -> Result<()> {
    for source in &system.sources {
        let expectation = format!("{} to leave {excluded}", source.id);
        wait_until(HEALTHY_TIMEOUT, &expectation, async || {
            Ok(system.cluster.bound_worker(&source.id).await?.is_some_and(|worker| worker != excluded))
        })
        .await?;
    }
    load.wait_for_replication(Instant::now()).await.map(drop)
}

async fn commit(mut master: MasterClient<Channel>, request: OperateDocumentRequest) -> Result<()> {
    let response = within(REQUEST_TIMEOUT, "commit a change", master.operate_document(request)).await?;
    ensure!(response.get_ref().result, "{}", response.get_ref().msg);
    Ok(())
}

/// Publishes a sample of the status at regular intervals. Never returns, unless there is no master.
async fn sample_status(mut masters: Vec<MasterClient<Channel>>, samples: watch::Sender<Sample>) {
    while let Some(master) = masters.first_mut() {
        let requested_at = Instant::now();
        let request = master.get_overview(GetOverviewRequest::default());
        let response = within(REQUEST_TIMEOUT, "read the status", request).await;
        let overview = response.map(tonic::Response::into_inner).unwrap_or_default();
        if !overview.result {
            // A fault may have disabled this master, so try the next one.
            masters.rotate_left(1);
        }

        let has_spare_master = overview.failure_tolerance.is_some_and(|failures| failures > 0);
        let has_standby =
            overview.standby.is_some_and(|standby| standby.state() == StandbyState::StandbyReady);
        let previous = samples.borrow().clone();
        let since = |promise| previous.promised_since(promise).unwrap_or_else(Instant::now);
        samples.send_replace(Sample {
            requested_at,
            leader: overview.leader,
            spare_master_since: has_spare_master.then(|| since(Promise::SpareMaster)),
            standby_worker_since: has_standby.then(|| since(Promise::StandbyWorker)),
        });
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}
