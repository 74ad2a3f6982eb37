//! Sends concurrent requests to all masters, and checks that the responses are linearizable.
mod client;
mod linearizability;
mod shared;
mod tasks;
mod transfers;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use anyhow::Result;
use dm_net::Security;
use dm_tests::within;
use futures::future::try_join_all;
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng, rngs::StdRng};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use self::{
    client::Client,
    linearizability::{Operation, is_linearizable, last_before_contradiction},
    shared::HistoryRecorder,
};
use super::timeouts::HEALTHY_TIMEOUT;
pub(crate) use client::Register;

pub(crate) use tasks::{SIDE_TASK, TaskOperators, create_table};

const CLIENTS: usize = 3;
const OPERATIONS_PER_FINDING: usize = 12;

/// Operators hold the read lock during a request. An incident that loses commands by design holds the write lock, and
/// so does maintenance during which a source must stay on its worker.
pub(crate) type OperatorGate = Arc<tokio::sync::RwLock<()>>;

/// Returns whether `source` was created by the simulated operators. No task uses such a source.
pub(crate) fn is_operator_source(source: &str) -> bool {
    source.starts_with(client::PREFIX)
}

/// Clients that write and read a [`Register`] through all masters.
pub(crate) struct Operators {
    stop: CancellationToken,
    clients: Vec<AbortOnDropHandle<Client>>,
    shared: Arc<HistoryRecorder>,
}

/// The clients' operations, by source number.
pub(crate) struct History {
    operations: BTreeMap<u64, Vec<Operation>>,
}

impl Operators {
    pub(crate) fn start(
        security: &Security,
        masters: &str,
        register: &Register,
        gate: &OperatorGate,
        random: &mut StdRng,
    ) -> Result<Self> {
        let shared = Arc::new(HistoryRecorder {
            began: Instant::now(),
            current: AtomicU64::new(0),
            operations: Mutex::default(),
        });
        let stop = CancellationToken::new();

        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            let gate = gate.clone();
            let random = StdRng::seed_from_u64(random.random());
            let mut client = Client::new(security, masters, register.clone(), random, Arc::clone(&shared))?;
            let stop = stop.clone();
            clients.push(AbortOnDropHandle::new(tokio::spawn(async move {
                while stop.run_until_cancelled(client.sleep_randomly()).await.is_some() {
                    let _pass = gate.read().await;
                    client.send_random_request().await;
                }
                client
            })));
        }
        Ok(Self { stop, clients, shared })
    }

    /// Stops the clients, removes every source that they used, and returns their history.
    pub(crate) async fn stop(self) -> Result<History> {
        self.stop.cancel();
        let clients = within(HEALTHY_TIMEOUT, "stop the operators", try_join_all(self.clients)).await?;
        if let Some(mut client) = clients.into_iter().next() {
            let last = self.shared.current.load(Ordering::Acquire);
            for number in 0..=last {
                within(HEALTHY_TIMEOUT, "remove an operator's source", client.remove_source(number)).await?;
            }
        }

        let operations = std::mem::take(&mut *self.shared.operations.lock());
        Ok(History { operations })
    }
}

impl History {
    /// Returns the numbers of operations with and without a response.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let all = self.operations.values().flatten();
        let answered = all.clone().filter(|o| o.ended.is_some()).count();
        (answered, all.count() - answered)
    }

    /// Returns a finding for each source whose history is not linearizable.
    pub(crate) fn findings(&self) -> Vec<String> {
        let wrong = self.operations.iter().filter(|(_, operations)| !is_linearizable(operations));
        wrong
            .map(|(number, operations)| {
                let recent = last_before_contradiction(operations, OPERATIONS_PER_FINDING);
                format!(
                    "the control plane's history is not linearizable: the last operations on {} (nanoseconds): {recent:?}",
                    client::source_id(*number)
                )
            })
            .collect()
    }
}
