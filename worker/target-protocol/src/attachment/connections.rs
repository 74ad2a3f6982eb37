//! Opens the connections of a takeover concurrently. Each lane's connection holds a user lock that identifies
//! it.

use std::ops::Range;

use futures::future::try_join_all;

use super::previous_owner::{lock_acquired, lock_query};
use crate::{
    error::{ConnectionRole, TargetError},
    link::Link,
    names::{lock_name, stream_of},
    profile::DdlTracking,
    results::ResultSets,
    spec::TargetSpec,
};

/// Selects the server's identity and packet limit. MariaDB has no server UUID and ignores the versioned
/// comment. Host name, port, server id and data directory together distinguish servers behind one address.
const IDENTITY_QUERY: &str = "SELECT VERSION(), CONCAT_WS('|', @@hostname, @@port, @@server_id, @@datadir /*!50700 , @@server_uuid */), \
     @@max_allowed_packet";
/// The identity query for TiDB, where connections may reach different servers. TiDB Cloud Starter hides
/// variables such as `@@datadir`.
const TIDB_IDENTITY_QUERY: &str = "SELECT VERSION(), '', @@max_allowed_packet";

/// A connection with the identity of its server.
pub(super) struct IdentifiedLink {
    pub(super) link: Link,
    pub(super) server: String,
    pub(super) max_packet: usize,
}

impl IdentifiedLink {
    /// Returns the connection. Fails if DDL is tracked by user locks, which are local to a server, and the
    /// connection did not reach `server`.
    pub(super) fn require_server(self, spec: &TargetSpec, server: &str) -> Result<Link, TargetError> {
        if spec.profile.ddl == DdlTracking::UserLock && self.server != server {
            return Err(TargetError::NotOneServer { first: server.to_owned(), second: self.server });
        }
        Ok(self.link)
    }
}

/// Opens a connection and returns it with the results of `queries`. If `lane_attempt` is set and the server
/// uses user locks, the connection takes the lock of that lane and attempt.
pub(super) async fn open_identified(
    spec: &TargetSpec,
    role: ConnectionRole,
    lane_attempt: Option<(i32, u64)>,
    queries: &[String],
) -> Result<(IdentifiedLink, ResultSets), TargetError> {
    let uses_locks = spec.profile.ddl == DdlTracking::UserLock;
    let identity = if uses_locks { IDENTITY_QUERY } else { TIDB_IDENTITY_QUERY };
    let mut statements = vec![identity.to_owned()];
    if uses_locks && let Some((lane, attempt)) = lane_attempt {
        statements.push(lock_query(&lock_name(spec, stream_of(spec, lane), lane, attempt)));
    }
    statements.extend_from_slice(queries);

    let (link, mut results) = Link::open_with_queries(spec, role, &statements).await?;
    let (_, server, max_packet): (String, String, u64) = results.first()?.ok_or_else(|| {
        TargetError::Corrupt { what: "the server's identity".to_owned(), message: "no row".to_owned() }
    })?;
    if uses_locks && lane_attempt.is_some() && !lock_acquired(&mut results)? {
        return Err(TargetError::connection_unusable(role, "GET_LOCK() failed on a new connection"));
    }

    let max_packet = usize::try_from(max_packet).unwrap_or(usize::MAX);
    Ok((IdentifiedLink { link, server, max_packet }, results))
}

/// Opens the connections of `lanes` concurrently.
pub(super) async fn open_lanes(
    spec: &TargetSpec,
    lanes: Range<u32>,
    attempt: u64,
) -> Result<Vec<IdentifiedLink>, TargetError> {
    try_join_all(lanes.map(|index| async move {
        let lane = i32::try_from(index)
            .map_err(|_| TargetError::Misuse { message: format!("lane number {index} is out of range") })?;
        let (opened, _) =
            open_identified(spec, ConnectionRole::Lane(index), Some((lane, attempt)), &[]).await?;
        Ok(opened)
    }))
    .await
}
