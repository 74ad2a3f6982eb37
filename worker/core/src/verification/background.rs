//! Loads and stores the ledger, and lists the source's tables, without delaying replication.
//!
//! The task outlives the attempt that started it, so that a paused or finished subtask is reported too. It holds no
//! connection while it is idle.
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_dial::ServerIdentity;
use dm_proto::config::{SourceConfig, SubtaskConfig};
use dm_schema::TableName;
use dm_worker_db::{
    catalog,
    connection::{QueryTimeout, SharedConnection},
    failure::{Failure, RetryPolicy},
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tracing::{Instrument, warn};

use super::store::LedgerStore;
use crate::{context::SubtaskContext, rules::Rules, status::Lookalikes};

const LIST_TABLES_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(120));
/// Requests that arrive within this time of a step are served together.
const MIN_PAUSE: Duration = Duration::from_millis(500);
/// A step is followed by a pause of this multiple of its duration, which bounds the load on the servers.
const PAUSE_FACTOR: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Starts reporting the verification state. Call it after a takeover, once the load has finished.
pub fn start_reporting(context: &SubtaskContext) {
    #[cfg(feature = "simulation")]
    if crate::simulation::simulated_source().is_some() {
        return;
    }
    let servers =
        [&context.identity.server(), &context.profile.server].map(ServerIdentity::instance).join(" ");
    context.status.verification.update(|ledger| ledger.set_servers(servers));
    let run = run(
        LedgerStore::new(context),
        Arc::clone(&context.source),
        Arc::clone(&context.subtask),
        context.identity.grants.lacks_select(),
    );
    let task = tokio::spawn(run.in_current_span());
    context.status.verification.replace_background_task(Some(task.abort_handle()));
}

async fn run(
    store: LedgerStore,
    source: Arc<SourceConfig>,
    subtask: Arc<SubtaskConfig>,
    source_lacks_select: bool,
) {
    let state = &store.status.verification;
    let save = || async {
        let target = SharedConnection::new(subtask.target.clone());
        store.load(&target).await?;
        store.save(&target).await
    };
    let list = || async {
        let tables =
            Box::pin(list_target_tables(&source, &subtask, &store.status.lookalikes, source_lacks_select))
                .await?;
        state.update(|ledger| ledger.tables = Some(tables));
        // The remaining tables may all be verified, which clears a risk to all tables.
        state.save_requests.notify_one();
        store.status.notify_change();
        Ok(())
    };
    tokio::select! {
        () = repeat_on_request(&state.save_requests, save) => {}
        () = repeat_on_request(&state.listing_requests, list) => {}
    }
}

/// Runs `step` at once, after each request and after a failure. Returns when another worker owns the source.
async fn repeat_on_request<F: Future<Output = Result<(), Failure>>>(requests: &Notify, step: impl Fn() -> F) {
    let mut is_failing = false;
    loop {
        let began = Instant::now();
        match step().await {
            Ok(()) => {
                is_failing = false;
                sleep(MIN_PAUSE.max(began.elapsed() * PAUSE_FACTOR)).await;
                requests.notified().await;
            }
            Err(failure) if matches!(failure.retry_policy, RetryPolicy::Fenced(_)) => return,
            Err(failure) => {
                if !std::mem::replace(&mut is_failing, true) {
                    warn!(%failure, "cannot update which tables are verified; retrying");
                }
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Returns the target names of the source tables that the task migrates.
async fn list_target_tables(
    source: &SourceConfig,
    subtask: &SubtaskConfig,
    lookalikes: &Lookalikes,
    source_lacks_select: bool,
) -> Result<BTreeSet<TableName>, Failure> {
    let mut server = SharedConnection::new(source.from.clone());
    let listing = catalog::list_user_tables(&mut server);
    let tables = LIST_TABLES_TIMEOUT.query("cannot list the source's tables", listing).await?;
    let rules = Rules::new(subtask)?.with_lookalikes(lookalikes);
    let route = if subtask.task_mode.syncs() { Rules::target_of } else { Rules::load_target_of };
    if tables.is_empty() && source_lacks_select {
        // The risks of such a task must be reported too.
        let mut target = SharedConnection::new(subtask.target.clone());
        let listing = catalog::list_user_tables(&mut target);
        let tables = LIST_TABLES_TIMEOUT.query("cannot list the target's tables", listing).await?;
        return Ok(tables
            .into_iter()
            .filter(|table| table.schema != subtask.meta_schema && rules.may_write_to(table))
            .collect());
    }
    // The task itself reports an ambiguous route when it meets the table.
    Ok(tables.iter().filter_map(|table| route(&rules, table).ok().flatten()).collect())
}
