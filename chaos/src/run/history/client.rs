//! A client that creates, removes and reads sources, and records each operation.
use std::{sync::Arc, sync::atomic::Ordering, time::Duration};

use anyhow::Result;
use dm_net::Security;
use dm_proto::pb::{
    CommonWorkerResponse, OperateSourceRequest, OperateSourceResponse, SourceOp, master_client::MasterClient,
};
use dm_tests::{SourceFile, wait_until};
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom};
use tonic::transport::Channel;

use super::{
    check::{Action, Operation},
    shared::Shared,
};
use crate::run::{masters, patience::CALM};

/// A master times out earlier than this, unless it is frozen.
const PATIENCE: Duration = Duration::from_secs(8);
const REST: std::ops::Range<u64> = 10..200;

/// The prefix of the ids of the sources that these clients create.
pub const PREFIX: &str = "operators-";

/// Returns the id of the source with this number.
pub fn name(number: u64) -> String {
    format!("{PREFIX}{number}")
}

/// A client that sends each request to a random master.
pub struct Client {
    masters: Vec<MasterClient<Channel>>,
    file: SourceFile,
    random: StdRng,
    shared: Arc<Shared>,
}

enum Told {
    Done,
    /// The response shows whether the source exists.
    There(bool),
    /// The request was rejected for another reason and changed nothing.
    Refused,
    Nothing,
}

impl Client {
    pub fn new(masters: &str, file: SourceFile, random: StdRng, shared: Arc<Shared>) -> Result<Self> {
        Ok(Self { masters: masters::clients(&Security::default(), masters, PATIENCE)?, file, random, shared })
    }

    pub async fn rest(&mut self) {
        let pause = self.random.random_range(REST);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }

    /// Creates, removes or reads the current source, at random.
    pub async fn act(&mut self) {
        let number = self.shared.current.load(Ordering::Acquire);
        let op = match self.random.random_range(0..10) {
            0..4 => SourceOp::ShowSource,
            4..7 => SourceOp::StartSource,
            _ => SourceOp::StopSource,
        };
        self.ask(number, op).await;
    }

    /// Reads the source a last time, and removes it if it exists.
    pub async fn finish(&mut self, number: u64) -> Result<()> {
        let client = tokio::sync::Mutex::new(self);
        wait_until(CALM, &format!("{} to be removed", name(number)), async || {
            let mut client = client.lock().await;
            Ok(match client.ask(number, SourceOp::ShowSource).await {
                Told::There(false) => true,
                Told::There(true) => {
                    client.ask(number, SourceOp::StopSource).await;
                    false
                }
                _ => false,
            })
        })
        .await
    }

    async fn ask(&mut self, number: u64, op: SourceOp) -> Told {
        self.file.id = name(number);
        let create = op == SourceOp::StartSource;
        let request = OperateSourceRequest {
            op: op.into(),
            config: if create { vec![self.file.yaml()] } else { Vec::new() },
            source_id: if create { Vec::new() } else { vec![name(number)] },
            worker_name: String::new(),
        };
        let Some(mut master) = self.masters.choose(&mut self.random).cloned() else { return Told::Nothing };
        let begun = self.shared.now();
        let response = tokio::time::timeout(PATIENCE, master.operate_source(request)).await;
        let ended = self.shared.now();
        let outcome = match response {
            Ok(Ok(response)) => told(op, response.get_ref()),
            Ok(Err(_)) | Err(_) => Told::Nothing,
        };
        let action = match (op, &outcome) {
            (_, Told::There(exists)) => Some((Action::Saw(*exists), Some(ended))),
            (SourceOp::StartSource, Told::Done) => Some((Action::Set(true), Some(ended))),
            (SourceOp::StopSource, Told::Done) => Some((Action::Set(false), Some(ended))),
            (SourceOp::StartSource, Told::Nothing) => Some((Action::Set(true), None)),
            (SourceOp::StopSource, Told::Nothing) => Some((Action::Set(false), None)),
            _ => None,
        };
        if let Some((action, ended)) = action {
            self.shared.note(number, Operation { action, begun, ended });
        }
        outcome
    }
}

fn told(op: SourceOp, response: &OperateSourceResponse) -> Told {
    let mentions = |text: &str| response.msg.contains(text);
    match (op, response.result) {
        (SourceOp::StartSource, false) if mentions("already exists") => Told::There(true),
        (SourceOp::StopSource, false) if mentions("not exists") => Told::There(false),
        (_, false) => Told::Refused,
        (SourceOp::ShowSource, true) => {
            let unknown = |source: &CommonWorkerResponse| source.msg.contains("not exists");
            // The request named a single source.
            response.sources.first().map_or(Told::Refused, |source| Told::There(!unknown(source)))
        }
        (_, true) => Told::Done,
    }
}
