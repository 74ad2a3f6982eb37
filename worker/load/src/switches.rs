//! The test switches that affect a load. A release has none.
#[cfg(feature = "test-switches")]
pub(crate) use dm_worker_core::test_switches::{ignores_windows, uses_tiny_rounds, widen_window};

#[cfg(not(feature = "test-switches"))]
pub(crate) const fn ignores_windows() -> bool {
    false
}

#[cfg(not(feature = "test-switches"))]
pub(crate) const fn uses_tiny_rounds() -> bool {
    false
}

#[cfg(not(feature = "test-switches"))]
pub(crate) fn widen_window(_readers: usize) -> std::future::Ready<bool> {
    std::future::ready(false)
}
