//! Loads and stores the ledger, and lists the source's tables, without delaying replication.
//!
//! The task outlives the attempt that started it, so that a paused or finished subtask is reported too. It holds no
//! connection while it is idle.
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dm_dial::ServerIdentity;
use dm_proto::config::{SourceConfig, SubtaskConfig};
use dm_schema::TableName;
use dm_target::DdlTracking;
use dm_worker_db::{
    catalog,
    connection::{QueryTimeout, SharedConnection},
    failure::{Failure, RetryPolicy},
    server::read_start_time,
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tracing::{Instrument, warn};

use super::store::LedgerStore;
use crate::{
    context::SubtaskContext,
    rules::{Rules, hash_table_rules, hash_task_rules},
    status::Lookalikes,
};

const LIST_TABLES_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(120));
const START_TIME_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(30));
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
    context.status.verification.update(|ledger| {
        ledger.set_servers(servers);
        ledger.set_task_rules(hash_task_rules(&context.subtask));
    });

    // The nodes of a TiDB cluster restart independently and store no rows, so their uptime says nothing about the data.
    let has_target_uptime = context.profile.ddl != DdlTracking::Jobs;
    let run = run(
        LedgerStore::new(context),
        Arc::clone(&context.source),
        Arc::clone(&context.subtask),
        context.identity.grants.lacks_select(),
        has_target_uptime,
    );
    let task = tokio::spawn(run.in_current_span());
    context.status.verification.replace_reporting_task(Some(task.abort_handle()));
}

async fn run(
    store: LedgerStore,
    source: Arc<SourceConfig>,
    subtask: Arc<SubtaskConfig>,
    source_lacks_select: bool,
    has_target_uptime: bool,
) {
    let state = &store.status.verification;
    let save = || async {
        let target = SharedConnection::new(subtask.target.clone());
        store.load(&target).await?;
        store.save(&target).await
    };

    // Any restart of the target ends the attempt, so one reading is enough.
    let needs_start_time = AtomicBool::new(has_target_uptime);
    let list = || async {
        if needs_start_time.load(Ordering::Relaxed) {
            Box::pin(record_target_start(&store, &subtask)).await?;
            needs_start_time.store(false, Ordering::Relaxed);
        }

        let tables =
            Box::pin(list_target_tables(&source, &subtask, &store.status.lookalikes, source_lacks_select))
                .await?;
        state.update(|ledger| ledger.set_tables(tables));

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

async fn record_target_start(store: &LedgerStore, subtask: &SubtaskConfig) -> Result<(), Failure> {
    let mut target = SharedConnection::new(subtask.target.clone());
    store.load(&target).await?;

    let reading = read_start_time(&mut target);
    if let Some(started_at) =
        START_TIME_TIMEOUT.query("cannot read the uptime of the target", reading).await?
    {
        store.status.verification.update(|ledger| ledger.record_target_start(started_at));
    }
    Ok(())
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
                if !is_failing {
                    warn!(%failure, "cannot update which tables are verified; retrying");
                }
                is_failing = true;
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Returns the target names of the source tables that the task migrates, each with the hash of its rules.
async fn list_target_tables(
    source: &SourceConfig,
    subtask: &SubtaskConfig,
    lookalikes: &Lookalikes,
    source_lacks_select: bool,
) -> Result<BTreeMap<TableName, u64>, Failure> {
    let mut server = SharedConnection::new(source.from.clone());
    let listing = catalog::list_user_tables(&mut server);
    let tables = LIST_TABLES_TIMEOUT.query("cannot list the source's tables", listing).await?;

    let rules = Rules::new(subtask)?.with_lookalikes(lookalikes);
    let route = if subtask.task_mode.syncs() { Rules::target_of } else { Rules::load_target_of };
    if tables.is_empty() && source_lacks_select {
        // An account without SELECT sees no source tables. The risks of its task must be reported too, so the target's
        // tables are listed instead.
        let mut target = SharedConnection::new(subtask.target.clone());
        let listing = catalog::list_user_tables(&mut target);
        let tables = LIST_TABLES_TIMEOUT.query("cannot list the target's tables", listing).await?;
        return Ok(tables
            .into_iter()
            .filter(|table| table.schema != subtask.meta_schema && rules.may_write_to(table))
            .map(|table| (table, 0))
            .collect());
    }

    let mut targets: BTreeMap<TableName, u64> = BTreeMap::new();
    for table in &tables {
        // The task itself reports an ambiguous route when it meets the table.
        let Ok(Some(target)) = route(&rules, table) else { continue };
        let hash = targets.entry(target).or_default();
        *hash = hash.wrapping_add(hash_table_rules(subtask, &rules, table)?);
    }
    Ok(targets)
}
