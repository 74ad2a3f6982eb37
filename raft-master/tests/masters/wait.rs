//! Polls for a condition.
use std::{fmt::Debug, time::Duration};

use dm_tests::wait_until_value;
use futures::FutureExt as _;

/// The timeout is generous, because the machine may be busy with other tests.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(40);

/// Polls `probe` until it returns a value. Panics with `what` after the timeout.
pub(crate) async fn until<T, F: Future<Output = Option<T>>>(
    what: impl Debug,
    mut probe: impl FnMut() -> F,
) -> T {
    let found = wait_until_value(WAIT_TIMEOUT, format!("{what:?}"), || probe().map(Ok));
    found.await.unwrap()
}
