//! The public keys that the cluster has revoked.

use dm_proto::raft::{Outcome, Revocation, RevokeKeys};

use crate::{
    outcome::{code, done, refused},
    state::State,
};

/// The first cluster version that can revoke keys.
pub const REVOCATIONS_SINCE: u64 = 14;
/// Limits the list, which every worker stores and receives in one message.
const MAX_REVOKED_KEYS: usize = 10_000;

/// Revokes the keys that are not revoked yet. The caller keeps its own key, so some administrator always has access.
pub(crate) fn revoke_keys(state: &mut State, command: &RevokeKeys, at_ms: u64) -> Outcome {
    let caller_key = &command.caller_key;
    if state.revoked_keys.contains_key(caller_key) || command.keys.contains_key(caller_key) {
        return refused(code::REVOCATION_REFUSED, "the caller's own key is revoked, or is among the keys");
    }

    let new = Vec::from_iter(command.keys.iter().filter(|(key, _)| !state.revoked_keys.contains_key(*key)));
    if state.revoked_keys.len() + new.len() > MAX_REVOKED_KEYS {
        let message = format!("a cluster can revoke at most {MAX_REVOKED_KEYS} keys; change its CA instead");
        return refused(code::REVOCATION_REFUSED, message);
    }

    for (key, holder) in &new {
        state.revoked_keys.insert((*key).clone(), Revocation { holder: (*holder).clone(), at_ms });
    }
    done(!new.is_empty(), 0)
}
