//! Runs the `notify-program` for the events that this master detects while it leads.
//!
//! The leader stores what it has announced in the replicated state. So neither an election nor a restart repeats an event,
//! and the next leader announces the end of a problem.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_process::notify::{Detector, Notifier};
use dm_proto::{
    pb::{CutoverStage, GetOverviewResponse},
    raft::{PutDocument, command::Body},
};
use tracing::{info, warn};

use crate::{
    context::LeaderContext,
    node::{Node, now_ms},
    overview::build_overview,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The leader sleeps at least this many times as long as it works, which limits the cost in a large cluster.
const PAUSE_FACTOR: u32 = 20;
/// A new leader announces a switch of at most this age, which the previous leader may have missed.
const MAX_SWITCH_AGE_MS: u64 = 600_000;
const DOCUMENT_KIND: &str = "notifications";
const DOCUMENT_NAME: &str = "announced";
/// The first cluster version that can store a document.
const DOCUMENTS_SINCE: u64 = 5;

/// Notifies whenever this master leads. Never returns. This is no duty of one term, because the events that are queued
/// when the term ends count as announced, and must still be delivered.
pub(crate) async fn notify_while_leading(node: &Arc<Node>) -> ! {
    let Some(program) = node.settings.notify_program.clone() else { std::future::pending::<!>().await };
    let notifier = Notifier::start(program, &node.settings.name, |event, error| {
        warn!(event, %error, "cannot deliver a notification");
    });

    let mut terms = node.leader.subscribe();
    loop {
        let leader = terms.borrow_and_update().clone();
        let watch = async {
            let Some(leader) = leader else { std::future::pending::<!>().await };
            watch_term(&LeaderContext { node: Arc::clone(node), leader, call: Arc::default() }, &notifier)
                .await
        };
        tokio::select! {
            // The node owns the sender, so this cannot fail.
            _ = terms.changed() => {}
            never = watch => never,
        }
    }
}

async fn watch_term(ctx: &LeaderContext, notifier: &Notifier) -> ! {
    let mut detector = Detector::new(now_ms().saturating_sub(MAX_SWITCH_AGE_MS));
    if let Err(error) = restore_announced(ctx, &mut detector) {
        warn!(%error, "cannot read the earlier notifications, so open problems are announced again");
    }

    let mut stored = detector.announced();
    let mut pause = POLL_INTERVAL;
    loop {
        tokio::time::sleep(pause).await;
        // A leader that is cut off hears from no worker either, and its successor is notifying.
        if !ctx.node.consensus.quorum_fresh() {
            continue;
        }

        let began = Instant::now();
        let overview = overview_with_finished_cutovers(ctx).await;
        for event in detector.observe(&overview, began) {
            info!(event = event.name(), "sending a notification");
            notifier.send(&event);
        }
        pause = POLL_INTERVAL.max(began.elapsed() * PAUSE_FACTOR);

        // The events are queued first: after a crash in between, a second message is better than none.
        let announced = detector.announced();
        if announced != stored && store_announced(ctx, &announced).await {
            stored = announced;
        }
    }
}

/// A script can switch and finish between two polls, and the overview omits a finished cutover.
async fn overview_with_finished_cutovers(ctx: &LeaderContext) -> GetOverviewResponse {
    let mut overview = build_overview(ctx).await;
    ctx.state(|state| {
        let finished =
            state.cutovers.values().filter(|cutover| cutover.stage() == CutoverStage::CutoverFinished);
        overview.cutovers.extend(finished.map(|cutover| cutover.status.clone()));
    });
    overview
}

fn restore_announced(ctx: &LeaderContext, detector: &mut Detector) -> Result<(), Box<dyn std::error::Error>> {
    if let Some(stored) = ctx.state(|state| state.documents.get(DOCUMENT_KIND, DOCUMENT_NAME).cloned()) {
        detector.restore(&ctx.open_config(&stored)?)?;
    }
    Ok(())
}

/// Returns false if the text was not committed. The next poll then tries again.
async fn store_announced(ctx: &LeaderContext, announced: &str) -> bool {
    if ctx.state(|state| state.cluster_version) < DOCUMENTS_SINCE {
        return false;
    }

    // The text has no secret, but `rotate-key` treats every document as a configuration.
    let text = ctx.seal(announced);
    let document = PutDocument { kind: DOCUMENT_KIND.to_owned(), name: DOCUMENT_NAME.to_owned(), text };
    let committed = ctx.propose(Body::PutDocument(document)).await;
    if let Err(problem) = &committed
        && dm_net::should_log("", "store notifications")
    {
        warn!(?problem, "cannot record a notification, so the next leader may repeat it");
    }
    committed.is_ok()
}
