//! Detects two processes that run on copies of one data directory. They have the same id, and would vote twice.

use std::time::Duration;

use dm_failpoints::Safeguard;

use crate::{
    identity::Identity,
    network::{Channels, hello},
};

/// Returns the reason to reject the process `incarnation` of member `id`, if another process of that member responds
/// at `address`.
pub async fn find_original(
    identity: &Identity,
    channels: &Channels,
    timeout: Duration,
    (id, incarnation): (u64, u64),
    address: &str,
) -> Option<String> {
    // A member that has really moved leaves an address at which nothing responds.
    let response = hello(identity, channels, address, timeout).await.ok()?;
    let is_other_process = response.node_id == id && response.incarnation != incarnation;
    (is_other_process && Safeguard::RejectClones.is_enabled()).then(|| {
        format!(
            "master `{}` is already running at {address} with a copy of this data directory. To move the master, stop \
             that process first. To add a master, use another name and an empty data directory",
            response.node.unwrap_or_default().name
        )
    })
}
