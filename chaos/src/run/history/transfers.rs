//! An operator who hands sources over from worker to worker all the time.
use std::time::Duration;

use anyhow::Result;
use dm_net::Security;
use dm_proto::pb::{TransferSourceRequest, master_client::MasterClient};
use dm_tests::within;
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::transport::Channel;

use crate::run::{masters, patience::CALM};

/// How long an answer may take: the former worker ends its tasks in order first.
const PATIENCE: Duration = Duration::from_secs(60);
/// Between two requests, in milliseconds.
const REST: std::ops::Range<u64> = 2000..8000;

/// The operator; it ends when this is dropped.
pub struct Transfers {
    stop: CancellationToken,
    operator: AbortOnDropHandle<u64>,
}

impl Transfers {
    /// Asks any of the masters for any source and worker of these names.
    pub fn start(
        masters: &str,
        (sources, workers): (Vec<String>, Vec<String>),
        random: StdRng,
    ) -> Result<Self> {
        let stop = CancellationToken::new();
        let operator = Operator {
            masters: masters::clients(&Security::default(), masters, PATIENCE)?,
            sources,
            workers,
            random,
        };
        Ok(Self { operator: AbortOnDropHandle::new(tokio::spawn(operator.work(stop.clone()))), stop })
    }

    /// Ends it; gives how many sources were handed over.
    pub async fn ended(self) -> Result<u64> {
        self.stop.cancel();
        within(PATIENCE + CALM, "end the operator of sources", self.operator).await
    }
}

struct Operator {
    masters: Vec<MasterClient<Channel>>,
    sources: Vec<String>,
    workers: Vec<String>,
    random: StdRng,
}

impl Operator {
    async fn work(mut self, stop: CancellationToken) -> u64 {
        let mut done = 0;
        loop {
            let pause = Duration::from_millis(self.random.random_range(REST));
            if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                return done;
            }
            done += u64::from(self.transfer().await);
        }
    }

    /// False when it was refused, or nobody answered: what is asked for may be cut off or dead.
    async fn transfer(&mut self) -> bool {
        let (masters, random) = (&self.masters, &mut self.random);
        let drawn = (masters.choose(random), self.sources.choose(random), self.workers.choose(random));
        let (Some(master), Some(source), Some(worker)) = drawn else { return false };
        let request = TransferSourceRequest { source: source.clone(), worker: worker.clone() };
        let answer = tokio::time::timeout(PATIENCE, master.clone().transfer_source(request)).await;
        matches!(answer, Ok(Ok(answer)) if answer.get_ref().result)
    }
}
