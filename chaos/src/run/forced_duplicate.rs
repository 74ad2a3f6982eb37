//! The negative control of a run: a `worker-asleep` fault at the moment at which only the fence prevents a duplicate.
use anyhow::{Context as _, Result};

use super::system::System;

/// Freezes a worker just before it sends a row, and thaws it when its successor has written that row. Fails unless the
/// target then has the row twice. No writer may be running, so that the hold point catches this request.
pub(super) async fn force_duplicate(system: &System) -> Result<()> {
    let source = system.sources.last().context("no source")?;
    let table = format!("{}.duplicated", source.schema);
    let has_rows = |rows: u32| format!("SELECT COUNT(*) FROM {table} HAVING COUNT(*) = {rows}");
    let insert = format!("INSERT INTO {table} VALUES (1)");
    source.database.run(&[&format!("CREATE TABLE {table} (v INT)"), &insert]).await?;
    system.target.wait_for_row(&has_rows(1)).await?;

    let worker = system.cluster.bound_worker(&source.id).await?.context("the source has no worker")?;
    let session =
        system.sessions.iter().find(|session| session.worker == worker).context("no such worker")?;
    let hold = system.cluster.hold_at(&worker, "before_send")?;
    source.database.run(&[&insert]).await?;
    hold.wait().await?;
    session.proxy.black_hole();
    system.cluster.freeze(&worker)?;
    system.target.wait_for_row(&has_rows(2)).await.context("no worker has taken over")?;

    hold.release()?;
    system.cluster.thaw(&worker)?;
    system.target.wait_for_row(&has_rows(3)).await.context("the target has rejected the stale request")?;
    session.proxy.heal();
    Ok(())
}
