//! Connections that receive a source's binlog, as a replica's do.
use std::{fmt::Display, time::Duration};

use bytes::Bytes;
use dm_binlog::DecodeError;
use dm_proto::{
    config::{DatabaseTls, SourceConfig},
    error::{Code, Scope},
};
use dm_replication::{
    BinlogClient, Connection, Password, ReplicationConfig, ReplicationError, ReplicationErrorKind, StartAt,
    Verdict,
};

use super::SourceIdentity;
use crate::failure::{Failure, Next};

const HEARTBEAT: Duration = Duration::from_secs(1);
/// Several heartbeats without a byte: the connection is half open.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Ids of replicas made by this program; the upper part of the range, where people seldom put servers.
const FIRST_SERVER_ID: u32 = 1_000_000_000;
const SERVER_IDS: u32 = 3_000_000_000;

/// Opens a stream of the source's binlog.
pub async fn connect_binlog(
    source: &SourceConfig,
    identity: &SourceIdentity,
    start: StartAt,
) -> Result<BinlogClient, Failure> {
    open_binlog(source, identity, start).await.map_err(|e| binlog_failure(&e))
}

/// The same for whoever decides by the source's own answer.
pub async fn open_binlog(
    source: &SourceConfig,
    identity: &SourceIdentity,
    start: StartAt,
) -> Result<BinlogClient, ReplicationError> {
    BinlogClient::connect(&config(source, identity, start)).await
}

/// Opens a stream from the beginning of a file and reads nothing of it: while the source sends a file, it purges neither that
/// file nor a later one.
pub async fn hold_binlog(
    source: &SourceConfig,
    identity: &SourceIdentity,
    file: &str,
) -> Result<BinlogClient, Failure> {
    let config = config(source, identity, StartAt::file(file));
    BinlogClient::park(&config).await.map_err(|e| binlog_failure(&e))
}

/// Whether the source lets our account in where it asks for the binlog: that connection is not the driver's, which has its own ways
/// to log in.
pub async fn can_log_in(source: &SourceConfig, identity: &SourceIdentity) -> Result<(), Failure> {
    let login_failure = |error| {
        let mut failure = binlog_failure(&error);
        failure.error.message = "cannot log in to the source as a replication client".to_owned();
        failure
    };
    let opened = Connection::open(&config(source, identity, StartAt::file(""))).await;
    opened.map_err(login_failure)?.close().await;
    Ok(())
}

pub async fn next_event(client: &mut BinlogClient) -> Result<Bytes, Failure> {
    client.next().await.map_err(|e| binlog_failure(&e))
}

fn config(source: &SourceConfig, identity: &SourceIdentity, start: StartAt) -> ReplicationConfig {
    let from = &source.from;
    ReplicationConfig {
        host: from.host.clone(),
        port: from.port,
        user: from.user.clone(),
        password: Password::new(from.password.expose()),
        tls: from.tls.as_ref().map(DatabaseTls::client).cloned(),
        server_id: server_id(identity.server_id),
        flavor: identity.flavor,
        heartbeat: HEARTBEAT,
        read_timeout: READ_TIMEOUT,
        connect_timeout: CONNECT_TIMEOUT,
        start,
    }
}

/// Another number for every connection. With the same one the source would end the former connection first, and MariaDB
/// lets the new one wait until that is done: `net_write_timeout`, a minute, where the former owner is frozen with a full
/// socket. Nothing depends on the former connection's end: the target refuses what comes of it.
fn server_id(source: u32) -> u32 {
    let id = FIRST_SERVER_ID + rand::random_range(0..SERVER_IDS);
    if id == source { id + 1 } else { id }
}

/// An event that can't be read must not be skipped.
pub fn damaged(place: impl Display, error: DecodeError) -> Failure {
    Failure::new(Code::BinlogCorrupt, format!("a binlog event can't be decoded, {place}")).cause(error)
}

/// Classifies an error of the replication connection.
pub fn binlog_failure(error: &ReplicationError) -> Failure {
    // MySQL's rule for every replica. Both modes let a position task go on until no such transaction is left.
    let anonymous = error.code == Some(1236) && error.message.contains("anonymous transaction");
    let (code, next) = match error.kind {
        ReplicationErrorKind::DuplicateServerId => (Code::BinlogRead, Next::Kicked),
        _ if error.verdict() == Verdict::Retry => (Code::BinlogRead, Next::Unreachable),
        ReplicationErrorKind::Diverged | ReplicationErrorKind::Purged => {
            (Code::SourceLacksTransactions, Next::Person)
        }
        // The server can't read its own file. Where it was reset under the stream, the next connect sees that.
        ReplicationErrorKind::Server if error.code == Some(1236) && !anonymous => {
            (Code::BinlogRead, Next::Retry)
        }
        _ => (Code::BinlogRead, Next::Person),
    };
    let failure = Failure::new(code, "get binlog event").scope(Scope::Upstream).cause(error).next(next);
    if anonymous {
        failure.workaround(
            "Please set gtid_mode=ON_PERMISSIVE at the source until the task has caught up, then execute `resume-task`.",
        )
    } else if error.kind == ReplicationErrorKind::Auth {
        failure.workaround(
            "Please check user, password and `SHOW CREATE USER` at the source: the binlog is read by accounts of caching_sha2_password, \
             mysql_native_password, ed25519 and parsec.",
        )
    } else {
        failure
    }
}
