//! Replication connections, which receive the binlog of a source.
use std::{fmt::Display, time::Duration};

use bytes::Bytes;
use dm_binlog::DecodeError;
use dm_dial::error_number::ER_SOURCE_FATAL_ERROR_READING_BINLOG;
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use dm_replication::{
    BinlogClient, Connection, RecoveryAction, ReplicationConfig, ReplicationError, ReplicationErrorKind,
    StartAt,
};

use crate::{
    credentials::login_for,
    failure::{Failure, PRIVILEGE_ERRORS, Repair, RetryPolicy, credential_workaround},
    server::ServerInfo,
};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A connection that is silent for this long, without even a heartbeat, is considered half-open.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The start of the range for our replica server ids. Real servers rarely have such high ids.
const FIRST_SERVER_ID: u32 = 1_000_000_000;
const SERVER_ID_COUNT: u32 = 3_000_000_000;

/// Opens a stream of the source's binlog.
pub async fn connect_binlog(
    source: &SourceConfig,
    identity: &ServerInfo,
    start: StartAt,
) -> Result<BinlogClient, Failure> {
    open_binlog(source, identity, start).await.map_err(|e| binlog_failure(&e))
}

/// Opens a binlog stream like [`connect_binlog`], but returns the unclassified error for the caller to
/// inspect.
pub async fn open_binlog(
    source: &SourceConfig,
    identity: &ServerInfo,
    start: StartAt,
) -> Result<BinlogClient, ReplicationError> {
    BinlogClient::connect(&replication_config(source, identity, start)).await
}

/// Keeps the source from purging `file` and all later binlog files while the returned client exists. The
/// client opens a stream at the start of the file and never reads from it.
pub async fn pin_binlog_file(
    source: &SourceConfig,
    identity: &ServerInfo,
    file: &str,
) -> Result<BinlogClient, Failure> {
    let config = replication_config(source, identity, StartAt::beginning_of_file(file));
    BinlogClient::connect_to_retain_binlog(&config).await.map_err(|e| binlog_failure(&e))
}

/// Checks that the replication client can log in to the source. A working SQL connection does not show this,
/// because the SQL driver has its own authentication code.
pub async fn check_replication_login(source: &SourceConfig, identity: &ServerInfo) -> Result<(), Failure> {
    let login_failure = |error| {
        let mut failure = binlog_failure(&error);
        failure.error.message = "cannot log in to the source as a replication client".to_owned();
        failure
    };
    let opened =
        Connection::open(&replication_config(source, identity, StartAt::beginning_of_oldest_file())).await;
    opened.map_err(login_failure)?.close().await;
    Ok(())
}

/// Waits for the next binlog event, and returns its raw bytes.
pub async fn next_event(client: &mut BinlogClient) -> Result<Bytes, Failure> {
    client.next().await.map_err(|e| binlog_failure(&e))
}

/// Works like [`next_event`], but returns a large compressed transaction in parts, which an assembler spools.
pub async fn next_event_part(client: &mut BinlogClient) -> Result<Bytes, Failure> {
    client.next_part().await.map_err(|e| binlog_failure(&e))
}

fn replication_config(source: &SourceConfig, identity: &ServerInfo, start: StartAt) -> ReplicationConfig {
    let from = &source.from;
    let login = login_for(from);
    ReplicationConfig {
        host: from.host.clone(),
        port: from.port,
        user: from.user.clone(),
        password: login.password,
        tls: login.tls,
        allows_cleartext: login.allows_cleartext,
        compress: from.compress,
        server_id: random_server_id(identity.server_id),
        flavor: identity.flavor,
        heartbeat: HEARTBEAT_INTERVAL,
        read_timeout: READ_TIMEOUT,
        connect_timeout: CONNECT_TIMEOUT,
        start,
    }
}

/// Returns a random replica server id that differs from the source's id.
///
/// If an id were reused, the source would first close the previous connection, and MariaDB blocks the new
/// connection until then. That takes `net_write_timeout` (one minute) if the previous worker is frozen with a
/// full socket. The previous connection may safely stay open, because the fence rejects that worker's writes.
fn random_server_id(source_server_id: u32) -> u32 {
    let id = FIRST_SERVER_ID + rand::random_range(0..SERVER_ID_COUNT);
    if id == source_server_id { id + 1 } else { id }
}

/// Returns the failure for a binlog event that cannot be decoded. Such an event must never be skipped.
pub fn corrupt_event_failure(position: impl Display, error: DecodeError) -> Failure {
    Failure::new(Code::BinlogCorrupt, format!("cannot decode a binlog event ({position})")).cause(error)
}

/// Classifies an error of the replication connection.
pub fn binlog_failure(error: &ReplicationError) -> Failure {
    // With gtid_mode=ON, MySQL does not send anonymous transactions to any replica. A permissive mode lets a
    // position-based task continue until none are left.
    let anonymous = error.code == Some(ER_SOURCE_FATAL_ERROR_READING_BINLOG)
        && error.message.contains("anonymous transaction");
    let (code, policy) = match error.kind {
        ReplicationErrorKind::DuplicateServerId => (Code::BinlogRead, RetryPolicy::Displaced),
        _ if error.recovery_action() == RecoveryAction::Retry => (Code::BinlogRead, RetryPolicy::Unreachable),
        ReplicationErrorKind::Diverged | ReplicationErrorKind::Purged => {
            (Code::SourceLacksTransactions, RetryPolicy::Manual)
        }
        // The server cannot read its binlog file. If the binlog was reset during the stream, the retry
        // detects that.
        ReplicationErrorKind::Server
            if error.code == Some(ER_SOURCE_FATAL_ERROR_READING_BINLOG) && !anonymous =>
        {
            (Code::BinlogRead, RetryPolicy::Retry)
        }
        _ => (Code::BinlogRead, RetryPolicy::Manual),
    };
    let failure = Failure::new(code, "cannot get binlog events from the source")
        .scope(Scope::Upstream)
        .cause(error)
        .retry_policy(policy);

    if anonymous {
        failure.workaround(
            "Set gtid_mode=ON_PERMISSIVE on the source and run `resume-task`. Keep that mode until the \
             task has caught up.",
        )
    } else if let Some(cause) = &error.password_error {
        failure.workaround(credential_workaround(cause))
    } else if error.code.is_some_and(|code| PRIVILEGE_ERRORS.contains(&code)) {
        failure.missing_privilege()
    } else if error.kind == ReplicationErrorKind::Auth {
        // The servers report a missing REPLICATION SLAVE privilege like a wrong password, so a GRANT may be the repair
        // too.
        Failure { server_error: error.code, ..failure }
            .workaround(
                "Check the user name, the password and the output of `SHOW CREATE USER` on the source. The \
             replication client supports the authentication plugins caching_sha2_password, \
             mysql_native_password, sha256_password, ed25519, parsec and mysql_clear_password.",
            )
            .with_repair(Repair::Privileges)
    } else {
        failure
    }
}
