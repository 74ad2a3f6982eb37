//! Connections that serve one piece of work at a time: lane -1 and the DDL connection.

use crate::error::TargetError;
use crate::link::Link;
use crate::shared::{ControlLane, DdlLink, Shared};

/// A connection, and whether something is under way on it: who finds it busy knows that somebody gave up half way.
pub(crate) trait Exclusive {
    fn parts(&mut self) -> (&Link, &mut bool);
}

impl Exclusive for ControlLane {
    fn parts(&mut self) -> (&Link, &mut bool) {
        (&self.link, &mut self.busy)
    }
}

impl Exclusive for DdlLink {
    fn parts(&mut self) -> (&Link, &mut bool) {
        (&self.link, &mut self.busy)
    }
}

impl Shared {
    /// Takes a connection for one piece of work. An error kills the attachment, and so does a caller that gives up in the
    /// middle (the next one notices).
    async fn exclusively<C: Exclusive, T>(
        &self,
        connection: &tokio::sync::Mutex<C>,
        work: impl AsyncFnOnce(&Self, &mut C) -> Result<T, TargetError>,
    ) -> Result<T, TargetError> {
        self.check_alive()?;
        let mut taken = tokio::select! {
            biased;
            () = self.dead.cancelled() => return Err(self.reason()),
            taken = connection.lock() => taken,
        };
        if let (link, true) = taken.parts() {
            self.fail(TargetError::connection_unusable(
                link.role,
                "an operation was cancelled while it was using the connection",
            ));
        }
        self.check_alive()?;
        *taken.parts().1 = true;
        let outcome = tokio::select! {
            biased;
            () = self.dead.cancelled() => Err(self.reason()),
            outcome = work(self, &mut taken) => outcome,
        };
        match &outcome {
            Ok(_) => *taken.parts().1 = false,
            Err(error) => self.fail(error.clone()),
        }
        outcome
    }

    /// Takes lane -1 for one piece of work.
    pub(crate) async fn with_control_lane<T>(
        &self,
        work: impl AsyncFnOnce(&Self, &mut ControlLane) -> Result<T, TargetError>,
    ) -> Result<T, TargetError> {
        self.exclusively(&self.control, work).await
    }

    /// Takes the DDL connection for one piece of work, so that lane -1 stays free for checkpoints meanwhile.
    pub(crate) async fn with_ddl<T>(
        &self,
        work: impl AsyncFnOnce(&Self, &mut Link) -> Result<T, TargetError>,
    ) -> Result<T, TargetError> {
        self.exclusively(&self.ddl, async |shared, ddl| work(shared, &mut ddl.link).await).await
    }
}
