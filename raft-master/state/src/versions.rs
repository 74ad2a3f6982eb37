//! Versions of the command set.

/// The version of the command set that this program can propose and apply.
///
/// | version | adds |
/// |---|---|
/// | 2 | deduplication of requests |
/// | 3 | the load's limit |
/// | 4 | sealed configurations |
/// | 5 | the audit log, stopped tasks, replaced configurations, documents |
/// | 6 | merged shards, relay logs, validation, each task's configuration once in a snapshot |
/// | 7 | a start that takes over from another cluster |
/// | 8 | checkpoint formats |
/// | 9 | diffs |
/// | 10 | cutovers |
/// | 11 | forced switches, accepted risks, write barriers |
/// | 12 | the history of the log, retirement, initial stages |
/// | 13 | rotation of the secret key |
/// | 14 | holds of restored subtasks and cutovers, changes of passwords, revoked keys, `binlog skip-statements` |
pub const CLUSTER_VERSION: u64 = 14;

/// Returns the newest version of the command set that this program can apply.
pub fn known_version() -> u64 {
    #[cfg(feature = "test-switches")]
    if simulates_next_version() {
        return CLUSTER_VERSION + 1;
    }
    CLUSTER_VERSION
}

#[cfg(feature = "test-switches")]
static NEXT: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

/// Makes this process act as the next version in upgrade tests. That version has one more kind of command,
/// which changes nothing.
#[cfg(feature = "test-switches")]
pub fn simulate_next_version() {
    NEXT.store(true, std::sync::atomic::Ordering::Relaxed);
}

#[cfg(feature = "test-switches")]
pub(crate) fn simulates_next_version() -> bool {
    NEXT.load(std::sync::atomic::Ordering::Relaxed)
}
