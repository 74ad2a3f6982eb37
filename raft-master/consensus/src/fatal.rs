//! Holds the error that requires this process to exit.
use std::sync::Arc;

use tokio::sync::watch;

use crate::FatalError;

/// Keeps the first fatal error; later ones are its consequences. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct FatalFlag {
    first: Arc<watch::Sender<Option<FatalError>>>,
}

impl FatalFlag {
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a fatal error, unless there is one already. It writes no log line: the log file may be on the disk that
    /// hangs, and the error must be known before anything waits for that disk.
    pub fn raise(&self, error: FatalError) {
        self.first.send_if_modified(|first| {
            let is_first = first.is_none();
            if is_first {
                *first = Some(error);
            }
            is_first
        });
    }

    /// Returns the fatal error, if any.
    pub fn get(&self) -> Option<FatalError> {
        self.first.borrow().clone()
    }

    /// Waits for a fatal error.
    pub fn wait(&self) -> impl Future<Output = FatalError> + Send + 'static {
        let mut watch = self.first.subscribe();
        async move {
            let found = match watch.wait_for(Option::is_some).await {
                Ok(found) => found.clone(),
                // The member was shut down: no fatal error can come any more.
                Err(_) => None,
            };
            match found {
                Some(error) => error,
                None => std::future::pending().await,
            }
        }
    }
}
