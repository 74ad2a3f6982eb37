//! Spreads DDL over a gate's connections, because it mostly waits for the disk and the network.

use dm_dial::error_number::ER_LOCK_DEADLOCK;
use dm_worker_db::failure::Failure;
use dm_worker_objects::{DdlScript, run_scripts};
use futures::future::try_join_all;

use super::gate::{Gate, Link};

/// Limits the attempts on a single connection, where a statement can deadlock only with other clients.
const SERIAL_ATTEMPTS: usize = 3;
/// The scripts that share one timeout.
const BATCH_SIZE: usize = 16;

#[derive(Clone)]
pub(crate) struct NamedScript {
    /// The words that complete "cannot ..." if the script fails.
    pub action: String,
    pub script: DdlScript,
}

/// Runs the scripts of each group in order, and different groups concurrently.
///
/// MySQL 8 also locks the tables that foreign keys relate to an altered table, so two of our statements can deadlock. The
/// server rolls one of them back, and its connection continues after the others have finished.
pub(crate) async fn run_in_parallel(
    gate: &Gate,
    groups: Vec<Vec<NamedScript>>,
    tolerated: &'static [u16],
) -> Result<(), Failure> {
    let mut shares = vec![Vec::new(); gate.pool.len()];
    for group in groups {
        if let Some(share) = shares.iter_mut().min_by_key(|share| share.len()) {
            share.extend(group);
        }
    }

    let runs = gate.pool.iter().zip(&mut shares).map(|(link, share)| run_share(link, share, tolerated, true));
    try_join_all(Vec::from_iter(runs)).await?;

    // A deadlock leaves the rest of its share undone. Those scripts run on one connection, so that they cannot deadlock
    // with each other again.
    let mut rest = shares.concat();
    for attempt in 1..=SERIAL_ATTEMPTS {
        run_share(&gate.pool[0], &mut rest, tolerated, attempt < SERIAL_ATTEMPTS).await?;
    }
    Ok(())
}

/// Runs scripts in order on one connection.
pub(crate) async fn run_in_order(
    link: &Link,
    mut scripts: Vec<NamedScript>,
    tolerated: &'static [u16],
) -> Result<(), Failure> {
    run_share(link, &mut scripts, tolerated, false).await
}

/// Runs the scripts of `share` in order, and removes those that have run. If the caller `retries`, a deadlock is no
/// error: the function returns `Ok`, and leaves the remaining scripts in `share`.
async fn run_share(
    link: &Link,
    share: &mut Vec<NamedScript>,
    tolerated: &'static [u16],
    retries: bool,
) -> Result<(), Failure> {
    while let Some(first) = share.first() {
        let scripts = Vec::from_iter(share.iter().take(BATCH_SIZE).map(|named| named.script.clone()));
        let running = link.call(&first.action, |conn| {
            Box::pin(
                async move { run_scripts(conn, &scripts, |error| !tolerated.contains(&error.code)).await },
            )
        });
        let mut outcomes = running.await?;

        let failed =
            outcomes.pop_if(|last| last.as_ref().is_some_and(|error| !tolerated.contains(&error.code)));
        share.drain(..outcomes.len());
        match failed.flatten() {
            None => {}
            Some(error) if retries && error.code == ER_LOCK_DEADLOCK => break,
            Some(error) => return Err(link.rejection(&share[0].action, error)),
        }
    }
    Ok(())
}
