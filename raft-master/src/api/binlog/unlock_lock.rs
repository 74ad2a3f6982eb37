//! `shard-ddl-lock unlock`: lets the operator skip or execute a DDL statement at which shards are waiting.
use std::time::Duration;

use dm_proto::{
    config::ShardMode,
    error::{Code, Error, shell_word},
    pb::{UnlockDdlLockOp, UnlockDdlLockRequest, UnlockDdlLockResponse},
    raft::{PutDocument, ShardWord, UnlockShards, command::Body},
    worker::ShardVerdict,
};
use dm_schema::recreated_column;
use dm_state::{SHARDS_SINCE, Shard, ShardAtDdl, ShardLock, State, shard_locks, shard_order};
use tokio::time::{Instant, timeout_at};
use tracing::info;

use super::show_locks::{shard_mode, shard_name};
use crate::{
    context::LeaderContext,
    handler_error::HandlerError,
    leader::{UNLOCK_MARKER_KIND, unlock_marker},
};

/// How long to wait for the workers. DM uses the same timeout.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Unlocks a shard DDL lock.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: UnlockDdlLockRequest,
) -> Result<UnlockDdlLockResponse, HandlerError> {
    Ok(UnlockDdlLockResponse { result: true, msg: unlock(&ctx, &request).await? })
}

/// Commits whether each selected shard executes or skips the DDL statement, and waits for the workers to do
/// so. Returns a notice for the operator. With `force_remove`, does not wait.
async fn unlock(ctx: &LeaderContext, request: &UnlockDdlLockRequest) -> Result<String, HandlerError> {
    ctx.require_cluster_version(SHARDS_SINCE)?;
    let locks = ctx.state(|state| shard_locks(state, ""));
    let lock = locks.into_iter().find(|lock| lock.id() == request.id).ok_or_else(|| {
        Error::new(Code::ShardLockNotFound, format!("no lock with ID {} exists", request.id))
    })?;

    let words = shard_decisions(&lock, request, shard_mode(ctx, &lock.task))?;
    // Each source with the transaction of the statement at which it waits.
    let open_ddls: Vec<(String, String)> = ctx.state(|state| {
        let open_ddl = |id: &String| Some((id.clone(), current_ddl(state, &lock.task, id)?));
        words.iter().filter_map(|word| open_ddl(&word.source_id)).collect()
    });

    let command = UnlockShards {
        task: lock.task.clone(),
        target_schema: lock.schema.clone(),
        target_table: lock.table.clone(),
        words,
        release: request.force_remove,
    };
    info!(lock = %request.id, ?command, "unlocking a shard DDL lock");
    ctx.propose(Body::UnlockShards(command)).await?;
    if request.force_remove {
        return Ok(String::new());
    }

    let deadline = Instant::now() + UNLOCK_TIMEOUT;
    let mut applied = ctx.node.consensus.applied();
    loop {
        applied.mark_unchanged();
        let open: Vec<String> = ctx.state(|state| {
            let unchanged =
                open_ddls.iter().filter(|(id, txn)| current_ddl(state, &lock.task, id).as_ref() == Some(txn));
            unchanged.map(|(id, _)| id.clone()).collect()
        });
        if open.is_empty() {
            mark_unlocked(ctx, &request.id).await;
            let task = shell_word(&lock.task);
            return Ok(format!(
                "the merged table may now differ from its shards: run `dmctl diff {task} --repair`"
            ));
        }

        if timeout_at(deadline, applied.changed()).await.is_err() {
            let open = open.join(", ");
            return Ok(format!(
                "the decision is stored, and takes effect on {open} when the task runs there"
            ));
        }
    }
}

/// Returns the transaction of the DDL statement at which `source` is blocked, if any.
fn current_ddl(state: &State, task: &str, source: &str) -> Option<String> {
    Some(shard_order(state, task, source)?.turn?.ddl?.transaction)
}

/// Hides lock `id` from listings for as long as its statements stay the same. Also deletes the markers of
/// locks that no longer exist.
async fn mark_unlocked(ctx: &LeaderContext, id: &str) {
    // An empty text deletes a document.
    let markers: Vec<(String, String)> = ctx.state(|state| {
        let locks = shard_locks(state, "");
        let gone = state
            .documents
            .by_kind(UNLOCK_MARKER_KIND)
            .filter(|(name, _)| !locks.iter().any(|lock| lock.id() == **name));
        let unlocked =
            locks.iter().filter(|lock| lock.id() == id).map(|lock| (lock.id(), unlock_marker(lock)));
        gone.map(|(name, _)| (name.clone(), String::new())).chain(unlocked).collect()
    });

    for (name, text) in markers {
        let put = PutDocument { kind: UNLOCK_MARKER_KIND.to_owned(), name, text };
        if let Err(problem) = ctx.node.propose(Body::PutDocument(put)).await {
            info!(?problem, lock = %id, "cannot hide the unlocked lock, it stays listed until all shards have applied the same DDL");
        }
    }
}

/// Returns one decision ([`ShardWord`]) per selected waiting shard: execute or skip the DDL statement. In
/// pessimistic mode without named shards, the source that owns the lock (or `replace_owner`) executes it and
/// the others skip it. Otherwise, the requested action applies. Fails if no selected shard is waiting, or the
/// source that must execute is not.
fn shard_decisions(
    lock: &ShardLock,
    request: &UnlockDdlLockRequest,
    mode: ShardMode,
) -> Result<Vec<ShardWord>, Error> {
    let not_waiting = |what: String| {
        let waiting: Vec<String> = lock.at_ddl.iter().map(|s| shard_name(&s.shard)).collect();
        let waiting = if waiting.is_empty() { "none".to_owned() } else { waiting.join(", ") };
        Err(Error::new(
            Code::ShardLockNotFound,
            format!("{what} at lock {}; waiting shards: {waiting}", lock.id()),
        ))
    };

    let named_shards =
        !request.sources.is_empty() || !request.database.is_empty() || !request.table.is_empty();
    let chosen = |shard: &Shard| {
        let matches = |wanted: &str, name: &str| wanted.is_empty() || wanted == name;
        (request.sources.is_empty() || request.sources.contains(&shard.source_id))
            && matches(&request.database, &shard.schema)
            && matches(&request.table, &shard.table)
    };
    let at_ddl: Vec<&ShardAtDdl> = lock.at_ddl.iter().filter(|s| chosen(&s.shard)).collect();
    if at_ddl.is_empty() {
        return not_waiting("no matching shard is waiting".to_owned());
    }
    if !request.force_remove {
        for at in &at_ddl {
            check_no_recreated_column(lock, at)?;
        }
    }

    let owner = match request.replace_owner.as_str() {
        "" => &lock.owner.source_id,
        owner => owner,
    };
    let one_executes = !named_shards && mode == ShardMode::Pessimistic;
    if one_executes && !at_ddl.iter().any(|s| s.shard.source_id == owner) {
        return not_waiting(format!("owner {owner} is not waiting"));
    }

    let requested = match request.op() {
        UnlockDdlLockOp::ExecLock => ShardVerdict::ShardExec,
        _ => ShardVerdict::ShardSkip,
    };
    let decide = |s: &&ShardAtDdl| {
        let verdict = if !one_executes {
            requested
        } else if s.shard.source_id == owner {
            ShardVerdict::ShardExec
        } else {
            ShardVerdict::ShardSkip
        };
        ShardWord { source_id: s.shard.source_id.clone(), verdict: verdict.into() }
    };
    Ok(at_ddl.iter().map(decide).collect())
}

/// Fails if the shard has dropped a column and its statement adds that column again. Neither skipping nor executing the
/// statement removes the old values from the shard's rows.
fn check_no_recreated_column(lock: &ShardLock, at: &ShardAtDdl) -> Result<(), Error> {
    let Some(column) = recreated_column(&at.shape, &at.ddl) else { return Ok(()) };
    let message = format!(
        "cannot unlock {}: {} has dropped column {column} and adds it again, so its rows could keep the old values",
        lock.id(),
        shard_name(&at.shard)
    );
    let advice =
        format!("Alter the remaining shards, which `dmctl shard-ddl-lock {}` lists.", shell_word(&lock.task));
    Err(Code::ShardColumnRecreated.error(message).with_workaround(advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_owner_executes_unless_shards_are_named() {
        let shard = |source: &str| Shard { source_id: source.into(), schema: "d".into(), table: "t".into() };
        let at_ddl = |source: &str| ShardAtDdl {
            shard: shard(source),
            reason: "it waits".into(),
            ..ShardAtDdl::default()
        };
        let lock = ShardLock {
            task: "t".into(),
            schema: "d".into(),
            table: "all".into(),
            owner: shard("s1"),
            ddls: Vec::new(),
            synced: Vec::new(),
            unsynced: Vec::new(),
            at_ddl: vec![at_ddl("s1"), at_ddl("s2")],
        };
        let decisions = |request: &UnlockDdlLockRequest, mode| {
            let words = shard_decisions(&lock, request, mode)?;
            Ok::<_, Error>(words.iter().map(|w| (w.source_id.clone(), w.verdict())).collect::<Vec<_>>())
        };
        use ShardVerdict::{ShardExec as Exec, ShardSkip as Skip};
        let mut request = UnlockDdlLockRequest::default();
        let optimistic = ShardMode::Optimistic { strict: false };
        let both = |a, b| vec![("s1".to_owned(), a), ("s2".to_owned(), b)];
        assert_eq!(decisions(&request, ShardMode::Pessimistic).unwrap(), both(Exec, Skip));
        assert_eq!(decisions(&request, optimistic).unwrap(), both(Skip, Skip));
        request.replace_owner = "s2".into();
        assert_eq!(decisions(&request, ShardMode::Pessimistic).unwrap(), both(Skip, Exec));
        request.sources = vec!["s1".into()];
        request.set_op(UnlockDdlLockOp::ExecLock);
        assert_eq!(decisions(&request, ShardMode::Pessimistic).unwrap(), [("s1".to_owned(), Exec)]);
        request.table = "other".into();
        assert!(
            decisions(&request, optimistic)
                .unwrap_err()
                .message
                .contains("waiting shards: s1-`d`.`t`, s2-`d`.`t`")
        );
    }
}
