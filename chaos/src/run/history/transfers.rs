//! A simulated operator who repeatedly transfers sources between workers.
use std::time::Duration;

use anyhow::Result;
use dm_net::Security;
use dm_proto::pb::{TransferSourceRequest, master_client::MasterClient};
use dm_tests::within;
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::transport::Channel;

use super::OperatorGate;
use crate::run::{masters, timeouts::HEALTHY_TIMEOUT};

/// Allows for the previous worker to stop its subtasks gracefully.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);
const TRANSFER_INTERVAL_MS: std::ops::Range<u64> = 2000..8000;

/// The handle of the operator, which stops when it is dropped.
pub(super) struct Transfers {
    stop: CancellationToken,
    operator: AbortOnDropHandle<u64>,
}

impl Transfers {
    /// Starts transferring random `sources` to random `workers`, through random masters.
    pub(super) fn start(
        masters: &str,
        (sources, workers): (Vec<String>, Vec<String>),
        gate: OperatorGate,
        random: StdRng,
    ) -> Result<Self> {
        let stop = CancellationToken::new();
        let operator = Operator {
            masters: masters::clients(&Security::default(), masters, TRANSFER_TIMEOUT)?,
            sources,
            workers,
            random,
        };
        Ok(Self { operator: AbortOnDropHandle::new(tokio::spawn(operator.work(gate, stop.clone()))), stop })
    }

    /// Stops the operator and returns the number of successful transfers.
    pub(super) async fn stop(self) -> Result<u64> {
        self.stop.cancel();
        within(TRANSFER_TIMEOUT + HEALTHY_TIMEOUT, "stop the source transfers", self.operator).await
    }
}

struct Operator {
    masters: Vec<MasterClient<Channel>>,
    sources: Vec<String>,
    workers: Vec<String>,
    random: StdRng,
}

impl Operator {
    async fn work(mut self, gate: OperatorGate, stop: CancellationToken) -> u64 {
        let mut done = 0;
        loop {
            let pause = Duration::from_millis(self.random.random_range(TRANSFER_INTERVAL_MS));
            if stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                return done;
            }
            let _pass = gate.read().await;
            done += u64::from(self.transfer().await);
        }
    }

    /// Requests one random transfer. Returns false if it is rejected or times out, which is expected during a
    /// fault.
    async fn transfer(&mut self) -> bool {
        let master = self.masters.choose(&mut self.random);
        let source = self.sources.choose(&mut self.random);
        let worker = self.workers.choose(&mut self.random);
        let (Some(master), Some(source), Some(worker)) = (master, source, worker) else { return false };

        let request = TransferSourceRequest { source: source.clone(), worker: worker.clone() };
        let response = tokio::time::timeout(TRANSFER_TIMEOUT, master.clone().transfer_source(request)).await;
        matches!(response, Ok(Ok(response)) if response.get_ref().result)
    }
}
