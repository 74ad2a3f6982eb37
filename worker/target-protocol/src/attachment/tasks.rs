//! The tasks that own an attachment's connections.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;
use tracing::Instrument;

use super::Attachment;
use crate::shared::Shared;
use crate::{
    lane::{Lane, QueuedBatch},
    read_ahead,
};

impl Attachment {
    /// Starts a task for each lane, and one that keeps the other connections alive.
    pub(super) fn start_tasks(shared: Shared, lanes: Vec<Lane>) -> Self {
        let shared = Arc::new(shared);
        let mut tasks = JoinSet::new();
        let mut senders = Vec::with_capacity(lanes.len());
        for lane in lanes {
            let (sender, queue): (_, UnboundedReceiver<QueuedBatch>) = unbounded_channel();
            senders.push(sender);
            tasks.spawn(lane.run(Arc::clone(&shared), queue).in_current_span());
        }

        tasks.spawn(read_ahead::run(Arc::clone(&shared)).in_current_span());
        tasks.spawn(keep_control_alive(Arc::clone(&shared)).in_current_span());
        Self { shared, lanes: Mutex::new(Some(senders)), tasks: tokio::sync::Mutex::new(tasks) }
    }
}

/// Pings the control lane and the DDL connection while they are idle, and closes them when the attachment
/// ends.
async fn keep_control_alive(shared: Arc<Shared>) {
    loop {
        tokio::select! {
            biased;
            () = shared.dead.cancelled() => break,
            () = tokio::time::sleep(shared.spec.limits.ping) => {}
        }

        // A connection that is in use needs no ping.
        if let Ok(mut control) = shared.control.try_lock()
            && !control.busy
            && let Err(error) = control.link.ping(shared.spec.limits.statement).await
        {
            shared.fail(error);
        }
        if let Ok(mut ddl) = shared.ddl.try_lock()
            && !ddl.busy
            && let Err(error) = ddl.link.ping(shared.spec.limits.statement).await
        {
            shared.fail(error);
        }
    }

    // A running operation is cancelled too, and releases its lock.
    shared.ddl.lock().await.link.disconnect().await;
    shared.control.lock().await.link.disconnect().await;
}
