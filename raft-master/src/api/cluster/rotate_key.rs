//! `cluster rotate-key`: encrypts the stored configurations with the newest key.

use dm_proto::{
    error::{Code, Error},
    raft::{Reencrypt, ReencryptedConfig, command::Body},
};
use dm_state::{REENCRYPTION_SINCE, State, config_hash};
use tracing::warn;

use crate::{context::LeaderContext, handler_error::HandlerError};

/// A command has at most this many bytes of configurations, unless a single one is larger.
const BATCH_BYTES: usize = 1 << 20;

/// Encrypts every stored configuration with the newest key, and returns the message for the operator.
pub(super) async fn rotate_key(ctx: &LeaderContext) -> Result<String, HandlerError> {
    ctx.require_cluster_version(REENCRYPTION_SINCE)?;
    let keys = ctx.node.settings.vault.require_keys("rotate the key")?.iter().count();
    check_same_keys(ctx).await?;

    let mut total = 0;
    // A concurrent command may store another file with the previous key, so repeat until a pass changes nothing.
    while let count @ 1.. = reencrypt_configs(ctx).await? {
        total += count;
    }

    let next_step = if keys > 1 { "\nthe keys before it can be removed from `secret-key-path`" } else { "" };
    Ok(format!("all configurations ({total} changed) are encrypted with the last key{next_step}"))
}

/// Fails unless every master has loaded the leader's keys, because a master without the newest key could never lead.
async fn check_same_keys(ctx: &LeaderContext) -> Result<(), Error> {
    let settings = &ctx.node.settings;
    for probe in ctx.node.consensus.probe_members(settings.consensus.peer_timeout).await {
        let problem = match probe.response.and_then(|hello| hello.health) {
            None => "does not respond",
            Some(health) if health.key_fingerprints != settings.vault.key_fingerprints() => {
                "has other keys than the leader"
            }
            Some(_) => continue,
        };
        let error = Code::SecretKeyMissing
            .error(format!("cannot rotate the key: master {} {problem}", probe.member.name));
        return Err(error.with_workaround(
            "Append the new key to the file at `secret-key-path` on every master, and restart the masters one at a time.",
        ));
    }
    Ok(())
}

/// Makes one pass over the stored configurations, and returns how many it has replaced.
async fn reencrypt_configs(ctx: &LeaderContext) -> Result<usize, HandlerError> {
    let mut count = 0;
    let mut batch = Reencrypt::default();
    let mut batch_bytes = 0;
    for stored in ctx.state(State::all_configs) {
        let config = match ctx.node.settings.vault.reencrypt(&stored) {
            Ok(config) if config == *stored => continue,
            Ok(config) => config,
            // A leader can decrypt all sources and tasks, so this file is a template or belongs to a finished cutover.
            // Its key may have been discarded, which must not block the rotation.
            Err(error) => {
                warn!(%error, "skipping a template or a finished cutover that none of the keys decrypts");
                continue;
            }
        };

        if batch_bytes > 0 && batch_bytes + config.len() > BATCH_BYTES {
            ctx.propose_repeatable(Body::Reencrypt(std::mem::take(&mut batch))).await?;
            batch_bytes = 0;
        }
        count += 1;
        batch_bytes += config.len();
        batch.configs.push(ReencryptedConfig { previous_hash: config_hash(&stored), config });
    }

    if batch_bytes > 0 {
        ctx.propose_repeatable(Body::Reencrypt(batch)).await?;
    }
    Ok(count)
}
