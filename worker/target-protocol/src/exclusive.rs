//! Exclusive access to the control lane and the DDL connection.

use crate::error::TargetError;
use crate::link::Link;
use crate::shared::{ControlLane, DdlLink, Shared};

/// A connection with a flag that is set during an operation. If the flag is still set when the lock is
/// acquired, the previous operation was cancelled.
pub(crate) trait Exclusive {
    fn link(&self) -> &Link;
    fn is_busy(&self) -> bool;
    fn set_busy(&mut self, busy: bool);
}

impl Exclusive for ControlLane {
    fn link(&self) -> &Link {
        &self.link
    }

    fn is_busy(&self) -> bool {
        self.busy
    }

    fn set_busy(&mut self, busy: bool) {
        self.busy = busy;
    }
}

impl Exclusive for DdlLink {
    fn link(&self) -> &Link {
        &self.link
    }

    fn is_busy(&self) -> bool {
        self.busy
    }

    fn set_busy(&mut self, busy: bool) {
        self.busy = busy;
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
        if taken.is_busy() {
            self.fail(TargetError::connection_unusable(
                taken.link().role,
                "an operation was cancelled while it was using the connection",
            ));
        }
        self.check_alive()?;

        taken.set_busy(true);
        let outcome = tokio::select! {
            biased;
            () = self.dead.cancelled() => Err(self.failure_reason()),
            outcome = work(self, &mut taken) => outcome,
        };
        match &outcome {
            Ok(_) => taken.set_busy(false),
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
