//! Opening the connections of a take-over: side by side, to one server, each marked by its lock.

use std::ops::Range;

use futures::future::try_join_all;

use super::former::{is_locked, lock_query};
use crate::error::{ConnectionRole, TargetError};
use crate::link::Link;
use crate::names::{lock_name, stream_of};
use crate::profile::DdlTracking;
use crate::results::Results;
use crate::spec::TargetSpec;

/// Which server is behind the connection, and its packet limit. MariaDB has no server UUID, and reads a comment; host name, port,
/// server id and data folder together tell servers behind one address apart.
const IDENTITY: &str = "SELECT VERSION(), CONCAT_WS('|', @@hostname, @@port, @@server_id, @@datadir /*!50700 , @@server_uuid */), \
     @@max_allowed_packet";
/// The same for TiDB, where connections may reach different servers. TiDB Cloud Starter hides variables such as `@@datadir`.
const ANY_SERVER: &str = "SELECT VERSION(), '', @@max_allowed_packet";

/// A connection, and the server behind it.
pub(super) struct Opened {
    pub(super) link: Link,
    pub(super) server: String,
    pub(super) max_packet: usize,
}

impl Opened {
    /// The connection, which has to end at this server where user locks tell of former owners.
    pub(super) fn at(self, spec: &TargetSpec, server: &str) -> Result<Link, TargetError> {
        if spec.profile.ddl == DdlTracking::UserLock && self.server != server {
            return Err(TargetError::NotOneServer { first: server.to_owned(), second: self.server });
        }
        Ok(self.link)
    }
}

/// Opens one connection; that of a lane and attempt takes their lock. Gives the answers to `questions`, too.
pub(super) async fn open(
    spec: &TargetSpec,
    role: ConnectionRole,
    of: Option<(i32, u64)>,
    questions: &[String],
) -> Result<(Opened, Results), TargetError> {
    let of = of.filter(|_| spec.profile.ddl == DdlTracking::UserLock);
    let identity = if spec.profile.ddl == DdlTracking::UserLock { IDENTITY } else { ANY_SERVER };
    let mut asked = vec![identity.to_owned()];
    asked
        .extend(of.map(|(lane, attempt)| lock_query(&lock_name(spec, stream_of(spec, lane), lane, attempt))));
    asked.extend_from_slice(questions);
    let (link, mut results) = Link::open_asking(spec, role, &asked).await?;
    let (_, server, packet): (String, String, u64) = results.first()?.ok_or_else(|| {
        TargetError::Corrupt { what: "the server's identity".to_owned(), message: "no row".to_owned() }
    })?;
    if of.is_some() && !is_locked(&mut results)? {
        return Err(TargetError::connection_unusable(role, "GET_LOCK() failed on a new connection"));
    }
    Ok((Opened { link, server, max_packet: usize::try_from(packet).unwrap_or(usize::MAX) }, results))
}

/// Opens those of these lanes.
pub(super) async fn open_lanes(
    spec: &TargetSpec,
    lanes: Range<u32>,
    attempt: u64,
) -> Result<Vec<Opened>, TargetError> {
    try_join_all(lanes.map(|index| async move {
        let lane = i32::try_from(index)
            .map_err(|_| TargetError::Misuse { message: format!("{index} is too high for a lane") })?;
        Ok(open(spec, ConnectionRole::Lane(index), Some((lane, attempt)), &[]).await?.0)
    }))
    .await
}
