//! `snapshot save`: the complete replicated state as a file for `dm-master recover`.

use std::sync::Arc;

use dm_net::Caller;
use dm_proto::{
    error::{Code, Error},
    pb::{SaveSnapshotRequest, SaveSnapshotResponse},
};

use crate::{context::LeaderContext, handler_error::HandlerError, node::Node};

/// Returns the leader's state, which contains every acknowledged change.
pub(crate) async fn save(
    ctx: LeaderContext,
    _: SaveSnapshotRequest,
) -> Result<SaveSnapshotResponse, HandlerError> {
    Ok(capture(&ctx.node)?)
}

/// Returns this master's state, with or without a leader.
pub(crate) async fn save_local(node: &Arc<Node>, _: &Caller, _: SaveSnapshotRequest) -> SaveSnapshotResponse {
    capture(node)
        .unwrap_or_else(|error| SaveSnapshotResponse { msg: error.to_string(), ..Default::default() })
}

fn capture(node: &Node) -> Result<SaveSnapshotResponse, Error> {
    let failure = |cause: &dyn std::fmt::Display| {
        Code::InvalidOperation
            .error(format!("cannot save the state of master {}", node.settings.name))
            .with_cause(cause)
            .with_workaround("Run the command on another master.")
    };

    let cluster_id = node.state(|state, _| state.cluster_id.clone());
    if cluster_id.is_empty() {
        return Err(failure(&"the master has not applied any log entries yet"));
    }

    let (file, index) = node.consensus.snapshot_file().map_err(|error| failure(&error))?;
    let has_plaintext_passwords = node.state(|state, _| crate::vault::has_plaintext_configs(state));
    Ok(SaveSnapshotResponse {
        result: true,
        msg: String::new(),
        file,
        cluster_id,
        index,
        has_plaintext_passwords,
    })
}
