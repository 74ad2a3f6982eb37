//! Revokes keys for `cluster remove-user`, `remove-host`, `revoke` and `finish-removals`.
use std::{collections::BTreeMap, time::Duration};

use dm_proto::{
    error::{Code, Error},
    is_key_fingerprint,
    pb::{RevokeKeysRequest, RevokeKeysResponse},
    raft::{RevokeKeys, command::Body},
};
use dm_state::REVOCATIONS_SINCE;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::members::ClusterMember;
use crate::{context::LeaderContext, handler_error::HandlerError};

/// Limits the description of a key's holder, which stays in the state for ever.
const MAX_HOLDER_BYTES: usize = 300;
/// How long a member that responds may take to reject the keys.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Revokes the keys unless that would lock out the caller or a member. The notes of the response name each member
/// that does not reject them yet.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: RevokeKeysRequest,
) -> Result<RevokeKeysResponse, HandlerError> {
    let caller_key = check_request(&ctx, &request)?;
    let members = ClusterMember::list(&ctx);
    let mut new_keys = request.keys.clone();
    ctx.state(|state| new_keys.retain(|key, _| !state.revoked_keys.contains_key(key)));

    let mut notes = Vec::new();
    if !new_keys.is_empty() {
        notes = check_members(&ctx, &members, &request, &new_keys).await?;
    }
    if request.dry_run {
        return Ok(RevokeKeysResponse { result: true, msg: String::new(), notes });
    }

    if !new_keys.is_empty() {
        ctx.propose(Body::RevokeKeys(RevokeKeys { keys: new_keys, caller_key })).await?;
    }
    let confirmations = join_all(members.iter().map(|member| wait_for_rejection(&ctx, member, &request)));
    notes.extend(confirmations.await.into_iter().filter_map(Result::err));
    Ok(RevokeKeysResponse { result: true, msg: String::new(), notes })
}

/// Checks what needs no other member, and returns the caller's key.
fn check_request(ctx: &LeaderContext, request: &RevokeKeysRequest) -> Result<String, Error> {
    let refusal =
        |message: String, advice: &str| Code::RevocationRefused.error(message).with_workaround(advice);
    let Some(caller_key) = ctx.call.caller.keys.first() else {
        return Err(refusal(
            "this cluster does not use TLS, so it has no keys to revoke".to_owned(),
            "Check --master-addr and your profile. To take away a join token, rotate it.",
        ));
    };

    let security = &ctx.node.settings.security;
    if !request.authorities.is_empty() && !request.authorities.iter().any(|ca| security.trusts_authority(ca))
    {
        return Err(refusal(
            format!("cluster {} does not have the CA of the directory", ctx.leader.cluster_id),
            "Set --dir and --profile to the files of the same cluster.",
        ));
    }
    ctx.require_cluster_version(REVOCATIONS_SINCE)?;

    for (key, holder) in &request.keys {
        if !is_key_fingerprint(key) || holder.len() > MAX_HOLDER_BYTES {
            return Err(Code::InvalidOperation.error(format!(
                "a key must be 64 lower-case hexadecimal digits, and its holder at most {MAX_HOLDER_BYTES} bytes"
            )));
        }
        if key == caller_key {
            return Err(refusal(
                format!("cannot revoke the key of {holder}, because you are connected with it"),
                "Run the command with the certificate of another administrator.",
            ));
        }
    }
    Ok(caller_key.clone())
}

/// Fails if a member that stays uses one of `new_keys`, or if the revocation could cost the quorum. Returns a note for
/// each leaving member that would keep its access.
async fn check_members(
    ctx: &LeaderContext,
    members: &[ClusterMember],
    request: &RevokeKeysRequest,
    new_keys: &BTreeMap<String, String>,
) -> Result<Vec<String>, Error> {
    let keys = join_all(members.iter().map(|member| member.key(ctx))).await;

    let mut notes = Vec::new();
    let mut voters = 0;
    let mut unaffected_voters = 0;
    for (member, key) in members.iter().zip(keys) {
        let holder = key.as_ref().and_then(|key| new_keys.get(key));
        let leaving = if member.master.is_some() { &request.leaving_master } else { &request.leaving_worker };
        if request.dry_run && member.name == *leaving {
            if let (Some(key), None) = (&key, holder) {
                notes.push(format!(
                    "The {member} uses another key. To revoke it, run `dmctl cluster revoke {key}`."
                ));
            }
            continue;
        }

        if let Some(holder) = holder {
            let message = format!("cannot revoke the key of {holder}, because {member} uses it");
            return Err(Code::RevocationRefused.error(message).with_workaround(
                "Give that member a certificate with a new key, or stop and remove it. `dmctl cluster list-access` \
                 shows the key of each member.",
            ));
        }
        if member.master.as_ref().is_some_and(|master| master.voter) {
            voters += 1;
            unaffected_voters += usize::from(key.is_some());
        }
    }

    // A master that is down may have one of the keys. That must not block a revocation, so only a quorum has to be safe.
    if unaffected_voters <= voters / 2 {
        let message = format!(
            "cannot revoke a key safely: only {unaffected_voters} of the {voters} remaining masters have shown their keys"
        );
        return Err(Code::RevocationRefused.error(message).with_workaround(
            "Start the masters that `dmctl cluster status` shows as offline, and try again.",
        ));
    }
    Ok(notes)
}

/// Waits until `member` rejects the keys. Otherwise returns a note for the operator.
async fn wait_for_rejection(
    ctx: &LeaderContext,
    member: &ClusterMember,
    request: &RevokeKeysRequest,
) -> Result<(), String> {
    let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
    loop {
        let Ok(response) = member.access_facts(ctx).await else {
            return Err(format!("The {member} does not respond. It gets the revocation when it returns."));
        };
        let Some(facts) = response else {
            return Err(format!(
                "The {member} runs an earlier version, and accepts revoked keys until you upgrade it."
            ));
        };
        if request.keys.keys().all(|key| facts.revoked_keys.binary_search(key).is_ok()) {
            return Ok(());
        }

        if Instant::now() >= deadline {
            return Err(format!("The {member} has not applied the revocation yet. Run `dmctl doctor`."));
        }
        sleep(POLL_INTERVAL).await;
    }
}
