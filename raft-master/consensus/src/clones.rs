//! Detects two processes that run on copies of one data directory. They have the same id, and would vote twice.

use std::time::Duration;

use dm_failpoints::Safeguard;

use crate::{
    identity::Identity,
    network::{Channels, hello},
};

/// One process that runs on the data directory of member `id`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MemberProcess {
    pub id: u64,
    pub incarnation: u64,
}

/// Returns the reason to reject `process`, if another process of the same member responds at `address`.
pub(crate) async fn find_original(
    identity: &Identity,
    channels: &Channels,
    timeout: Duration,
    process: MemberProcess,
    address: &str,
) -> Option<String> {
    // A member that has really moved leaves an address at which nothing responds, so a failed request is no reason to
    // reject the process.
    let response = hello(identity, channels, address, timeout).await.ok()?;
    let is_other_process = response.node_id == process.id && response.incarnation != process.incarnation;
    if !is_other_process || !Safeguard::RejectClones.is_enabled() {
        return None;
    }

    Some(format!(
        "master `{}` is already running at {address} with a copy of this data directory. To move the master, stop \
         that process first. To add a master, use another name and an empty data directory",
        response.node.unwrap_or_default().name
    ))
}
