//! The tasks that own an attachment's connections.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;
use tracing::Instrument;

use super::Attachment;
use crate::lane::{Lane, Work};
use crate::shared::Shared;

impl Attachment {
    /// Starts a task for each lane, and one that keeps the other connections alive.
    pub(super) fn start_tasks(shared: Shared, lanes: Vec<Lane>) -> Self {
        let shared = Arc::new(shared);
        let mut tasks = JoinSet::new();
        let mut senders = Vec::with_capacity(lanes.len());
        for lane in lanes {
            let (sender, queue): (_, UnboundedReceiver<Work>) = unbounded_channel();
            senders.push(sender);
            tasks.spawn(lane.run(Arc::clone(&shared), queue).in_current_span());
        }
        tasks.spawn(keep_control_alive(Arc::clone(&shared)).in_current_span());
        Self { shared, lanes: Mutex::new(Some(senders)), tasks: tokio::sync::Mutex::new(tasks) }
    }
}

/// Pings lane -1 and the DDL connection while nobody uses them, and closes them when the attachment is dead.
async fn keep_control_alive(shared: Arc<Shared>) {
    loop {
        tokio::select! {
            biased;
            () = shared.dead.cancelled() => break,
            () = tokio::time::sleep(shared.spec.limits.ping) => {}
        }
        // Somebody at work on it needs no ping.
        if let Ok(mut control) = shared.control.try_lock()
            && !control.busy
            && let Err(error) = control.link.ping(shared.spec.limits.packet).await
        {
            shared.fail(error);
        }
        if let Ok(mut ddl) = shared.ddl.try_lock()
            && !ddl.busy
            && let Err(error) = ddl.link.ping(shared.spec.limits.packet).await
        {
            shared.fail(error);
        }
    }
    // Whoever is at work on it sees the end as well and lets go of it.
    shared.ddl.lock().await.link.shut().await;
    shared.control.lock().await.link.shut().await;
}
