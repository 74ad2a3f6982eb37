//! A client that creates, removes and reads sources or documents, and records each operation.
use std::{sync::Arc, sync::atomic::Ordering, time::Duration};

use anyhow::Result;
use dm_net::Security;
use dm_proto::pb::{
    CommonWorkerResponse, DocumentOp, OperateDocumentRequest, OperateSourceRequest, OperateSourceResponse,
    SourceOp, master_client::MasterClient,
};
use dm_proto::{CHAOS_DOCUMENT_KIND, error::Code, error_text::has_code};
use dm_tests::{SourceFile, wait_until};
use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom};
use tonic::transport::Channel;

use super::{
    linearizability::{Action, Operation},
    shared::HistoryRecorder,
};
use crate::run::{masters, timeouts::HEALTHY_TIMEOUT};

/// A master times out earlier than this, unless it is frozen.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const REQUEST_INTERVAL_MS: std::ops::Range<u64> = 10..200;

/// The prefix of the ids of the sources that these clients create.
pub(super) const PREFIX: &str = "operators-";

/// Returns the id of the source with this number.
pub(super) fn source_id(number: u64) -> String {
    format!("{PREFIX}{number}")
}

/// The object whose existence the clients change and read.
#[derive(Clone)]
pub(crate) enum Register {
    /// A source that no task uses.
    Source(SourceFile),
    /// A document whose name starts with this text. It needs no database account, and affects no worker.
    Document(String),
}

/// A client that sends each request to a random master.
pub(super) struct Client {
    masters: Vec<MasterClient<Channel>>,
    register: Register,
    random: StdRng,
    shared: Arc<HistoryRecorder>,
}

enum RequestOutcome {
    Done,
    /// The response shows whether the source exists.
    Exists(bool),
    /// The request was rejected for another reason and changed nothing.
    Rejected,
    NoResponse,
}

impl Client {
    pub(super) fn new(
        security: &Security,
        masters: &str,
        register: Register,
        random: StdRng,
        shared: Arc<HistoryRecorder>,
    ) -> Result<Self> {
        Ok(Self { masters: masters::clients(security, masters, REQUEST_TIMEOUT)?, register, random, shared })
    }

    pub(super) async fn sleep_randomly(&mut self) {
        let pause = self.random.random_range(REQUEST_INTERVAL_MS);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }

    /// Creates, removes or reads the current source, at random.
    pub(super) async fn send_random_request(&mut self) {
        let number = self.shared.current.load(Ordering::Acquire);
        let op = match self.random.random_range(0..10) {
            0..4 => SourceOp::ShowSource,
            4..7 => SourceOp::StartSource,
            _ => SourceOp::StopSource,
        };
        self.send_and_record(number, op).await;
    }

    /// Reads the source a last time, and removes it if it exists.
    pub(super) async fn remove_source(&mut self, number: u64) -> Result<()> {
        let client = tokio::sync::Mutex::new(self);
        wait_until(HEALTHY_TIMEOUT, &format!("{} to be removed", source_id(number)), async || {
            let mut client = client.lock().await;
            Ok(match client.send_and_record(number, SourceOp::ShowSource).await {
                RequestOutcome::Exists(false) => true,
                RequestOutcome::Exists(true) => {
                    client.send_and_record(number, SourceOp::StopSource).await;
                    false
                }
                _ => false,
            })
        })
        .await
    }

    async fn send_and_record(&mut self, number: u64, op: SourceOp) -> RequestOutcome {
        let Some(master) = self.masters.choose(&mut self.random).cloned() else {
            return RequestOutcome::NoResponse;
        };

        let begun = self.shared.now();
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.register.send(master, number, op)).await;
        let ended = self.shared.now();
        let outcome = match response {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) | Err(_) => RequestOutcome::NoResponse,
        };

        let action = match (op, &outcome) {
            (_, RequestOutcome::Exists(exists)) => Some((Action::Saw(*exists), Some(ended))),
            (SourceOp::StartSource, RequestOutcome::Done) => Some((Action::Set(true), Some(ended))),
            (SourceOp::StopSource, RequestOutcome::Done) => Some((Action::Set(false), Some(ended))),
            (SourceOp::StartSource, RequestOutcome::NoResponse) => Some((Action::Set(true), None)),
            (SourceOp::StopSource, RequestOutcome::NoResponse) => Some((Action::Set(false), None)),
            _ => None,
        };
        if let Some((action, ended)) = action {
            self.shared.record(number, Operation { action, begun, ended });
        }
        outcome
    }
}

impl Register {
    /// Creates, removes or reads the object with this number.
    async fn send(
        &self,
        mut master: MasterClient<Channel>,
        number: u64,
        op: SourceOp,
    ) -> Result<RequestOutcome> {
        let id = source_id(number);
        match self {
            Self::Source(file) => {
                let mut request = OperateSourceRequest { op: op.into(), ..Default::default() };
                match op {
                    SourceOp::StartSource => request.config.push(SourceFile { id, ..file.clone() }.yaml()),
                    _ => request.source_id.push(id),
                }
                Ok(classify_response(op, master.operate_source(request).await?.get_ref()))
            }
            Self::Document(prefix) => {
                let op = match op {
                    SourceOp::StartSource => DocumentOp::PutDocument,
                    SourceOp::StopSource => DocumentOp::RemoveDocument,
                    _ => DocumentOp::ListDocuments,
                };
                let request = OperateDocumentRequest {
                    op: op.into(),
                    kind: CHAOS_DOCUMENT_KIND.to_owned(),
                    name: format!("{prefix}-{id}"),
                    text: "exists: true\n".to_owned(),
                    overwrite: false,
                };

                let response = master.operate_document(request).await?.into_inner();
                Ok(match op {
                    DocumentOp::ListDocuments if response.result => {
                        RequestOutcome::Exists(!response.documents.is_empty())
                    }
                    // A removal that finds no document may be the retry of one that has succeeded.
                    _ if response.result || has_code(&response.msg, Code::DocumentNotFound) => {
                        RequestOutcome::Done
                    }
                    _ => RequestOutcome::Rejected,
                })
            }
        }
    }
}

fn classify_response(op: SourceOp, response: &OperateSourceResponse) -> RequestOutcome {
    let mentions = |text: &str| response.msg.contains(text);
    match (op, response.result) {
        (SourceOp::StartSource, false) if mentions("already exists") => RequestOutcome::Exists(true),
        (SourceOp::StopSource, false) if mentions("not exists") => RequestOutcome::Exists(false),
        (_, false) => RequestOutcome::Rejected,
        (SourceOp::ShowSource, true) => {
            let unknown = |source: &CommonWorkerResponse| source.msg.contains("not exists");
            // The request named a single source.
            response
                .sources
                .first()
                .map_or(RequestOutcome::Rejected, |source| RequestOutcome::Exists(!unknown(source)))
        }
        (_, true) => RequestOutcome::Done,
    }
}
