//! Probes of workers and masters. Each opens a new connection, so it shows what a firewall or DNS permits now.

use std::{collections::BTreeMap, error::Error as _, sync::Arc};

use dm_net::{ExpectedWorker, format_error_chain, is_handshake_failure};
use dm_proto::{
    pb::{GetMasterStatusRequest, GetMasterStatusResponse, master_client::MasterClient},
    worker::{Up, up, worker_session_client::WorkerSessionClient},
};
use futures::future::{BoxFuture, join_all};
use tokio::{net::TcpStream, time::timeout};
use tonic::{Code, Status};

use super::{
    dial::{DialError, dial},
    offline_cause::{OfflineCause, ProbedWorker},
};
use crate::settings::Settings;

/// Opens a session and reads the first message of worker `name`. Nothing is sent, so the worker is unaffected.
pub fn probe_worker<'a>(
    settings: &'a Settings,
    name: &'a str,
    address: &'a str,
) -> BoxFuture<'a, Result<ProbedWorker, OfflineCause>> {
    Box::pin(async move {
        let limit = settings.timing.connect_timeout;
        let security = settings.security.towards(&Arc::new(ExpectedWorker::new(name)));
        let channel = match dial(&security, address, limit).await {
            Ok(channel) => channel,
            Err(DialError::Refused(_)) => return Err(OfflineCause::NotListening),
            Err(DialError::Handshake(reason)) => return Err(OfflineCause::Credentials(reason)),
            Err(DialError::Unreachable { reason, .. }) => {
                // The handshake with a frozen process times out like a connection through a firewall. A plain TCP
                // connection tells them apart, because it succeeds only with the frozen process.
                let is_open = !dm_net::is_simulated()
                    && matches!(timeout(limit / 4, TcpStream::connect(address)).await, Ok(Ok(_)));
                return Err(if is_open {
                    OfflineCause::Unresponsive
                } else {
                    OfflineCause::Unreachable(reason)
                });
            }
        };

        let first_message = async {
            WorkerSessionClient::new(channel)
                .session(tokio_stream::empty())
                .await?
                .into_inner()
                .message()
                .await
        };
        match timeout(limit, first_message).await {
            Ok(Ok(Some(Up { incarnation, body: Some(up::Body::Hello(hello)) }))) => {
                if hello.worker == name {
                    Ok(ProbedWorker { incarnation, hello })
                } else {
                    Err(OfflineCause::OtherProcess(format!("worker {}", hello.worker)))
                }
            }
            Ok(Err(status)) => Err(classify_status(&status)),
            Ok(Ok(_)) | Err(_) => Err(OfflineCause::Unresponsive),
        }
    })
}

fn classify_status(status: &Status) -> OfflineCause {
    match status.code() {
        Code::Unauthenticated | Code::PermissionDenied => {
            OfflineCause::Credentials(status.message().to_owned())
        }
        Code::Unimplemented => OfflineCause::OtherProcess("a program other than dm-worker".to_owned()),
        _ if is_handshake_failure(status) => OfflineCause::Credentials(status.message().to_owned()),
        _ => OfflineCause::Unreachable(
            status.source().map_or_else(|| status.message().to_owned(), format_error_chain),
        ),
    }
}

/// Probes workers concurrently, and returns those that have responded. `workers` has their addresses by name.
pub async fn probe_workers(settings: &Settings, workers: &BTreeMap<String, String>) -> Vec<ProbedWorker> {
    let probes: Vec<_> =
        workers.iter().map(|(name, address)| probe_worker(settings, name, address)).collect();
    join_all(probes).await.into_iter().flatten().collect()
}

/// Queries a master at its client address, and has it probe workers. Returns `None` if it runs an earlier version.
pub fn query_master<'a>(
    settings: &'a Settings,
    address: &'a str,
    probe_workers: Vec<String>,
) -> BoxFuture<'a, Result<Option<GetMasterStatusResponse>, String>> {
    Box::pin(async move {
        let limit = settings.timing.connect_timeout;
        let channel = dial(&settings.security, address, limit).await.map_err(|error| error.to_string())?;
        let mut client = MasterClient::new(channel);
        // The master's probe of a worker can take twice the limit, so the request gets three times the limit.
        match timeout(limit * 3, client.get_master_status(GetMasterStatusRequest { probe_workers })).await {
            Ok(Ok(response)) => Ok(Some(response.into_inner())),
            Ok(Err(status)) if status.code() == Code::Unimplemented => Ok(None),
            Ok(Err(status)) => Err(format!("{address}: {}", status.message())),
            Err(_) => Err(format!("{address} does not respond")),
        }
    })
}
