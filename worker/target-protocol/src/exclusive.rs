//! Exclusive access to the control lane and the DDL connection.

use crate::error::TargetError;
use crate::link::Link;
use crate::shared::{ControlLane, DdlLink, Shared};

/// A connection with a flag that is set during an operation. If the flag is still set when the lock is
/// acquired, the previous operation was cancelled.
pub(crate) trait Exclusive {
    fn link_and_busy_flag(&mut self) -> (&Link, &mut bool);
}

impl Exclusive for ControlLane {
    fn link_and_busy_flag(&mut self) -> (&Link, &mut bool) {
        (&self.link, &mut self.busy)
    }
}

impl Exclusive for DdlLink {
    fn link_and_busy_flag(&mut self) -> (&Link, &mut bool) {
        (&self.link, &mut self.busy)
    }
}

impl Shared {
    /// Runs `work` with exclusive access to `connection`. An error fails the attachment. So does
    /// cancellation, which the next caller detects.
    async fn run_exclusively<C: Exclusive, T>(
        &self,
        connection: &tokio::sync::Mutex<C>,
        work: impl AsyncFnOnce(&Self, &mut C) -> Result<T, TargetError>,
    ) -> Result<T, TargetError> {
        self.check_alive()?;
        let mut taken = tokio::select! {
            biased;
            () = self.dead.cancelled() => return Err(self.failure_reason()),
            taken = connection.lock() => taken,
        };
        if let (link, true) = taken.link_and_busy_flag() {
            self.fail(TargetError::connection_unusable(
                link.role,
                "an operation was cancelled while it was using the connection",
            ));
        }
        self.check_alive()?;
        *taken.link_and_busy_flag().1 = true;
        let outcome = tokio::select! {
            biased;
            () = self.dead.cancelled() => Err(self.failure_reason()),
            outcome = work(self, &mut taken) => outcome,
        };
        match &outcome {
            Ok(_) => *taken.link_and_busy_flag().1 = false,
            Err(error) => self.fail(error.clone()),
        }
        outcome
    }

    /// Runs `work` with exclusive access to the control lane. An error or cancellation of `work` fails the
    /// attachment.
    pub(crate) async fn with_control_lane<T>(
        &self,
        work: impl AsyncFnOnce(&Self, &mut ControlLane) -> Result<T, TargetError>,
    ) -> Result<T, TargetError> {
        self.run_exclusively(&self.control, work).await
    }

    /// Runs `work` with exclusive access to the DDL connection, while the control lane stays free for
    /// checkpoints. An error or cancellation of `work` fails the attachment.
    pub(crate) async fn with_ddl_link<T>(
        &self,
        work: impl AsyncFnOnce(&Self, &mut Link) -> Result<T, TargetError>,
    ) -> Result<T, TargetError> {
        self.run_exclusively(&self.ddl, async |shared, ddl| work(shared, &mut ddl.link).await).await
    }
}
