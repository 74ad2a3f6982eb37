//! Caches the target's profile from a pre-check, so that the task's start need not probe again.
use std::time::{Duration, Instant};

use dm_proto::config::{Endpoint, SubtaskConfig};
use dm_target::Profile;
use parking_lot::Mutex;

/// Shorter than the time that it takes to replace a server.
const MAX_AGE: Duration = Duration::from_secs(5);

/// The profile of the last pre-check.
#[derive(Default)]
pub struct ProfileCache(Mutex<Option<CachedProfile>>);

struct CachedProfile {
    key: Key,
    detected_at: Instant,
    profile: Profile,
}

/// Identifies the probed lane table.
#[derive(PartialEq)]
struct Key {
    server: Endpoint,
    meta_schema: String,
    task: String,
}

fn cache_key(subtask: &SubtaskConfig) -> Key {
    Key {
        server: subtask.target.clone(),
        meta_schema: subtask.meta_schema.as_str().to_owned(),
        task: subtask.task.clone(),
    }
}

impl ProfileCache {
    /// Stores the profile that a pre-check detected. `None` clears the cache.
    pub fn set(&self, subtask: &SubtaskConfig, profile: Option<Profile>) {
        let cached = profile.map(|profile| CachedProfile {
            key: cache_key(subtask),
            detected_at: Instant::now(),
            profile,
        });
        *self.0.lock() = cached;
    }

    /// Removes and returns the cached profile if it is recent and belongs to the subtask's target. A retry
    /// therefore probes again.
    pub fn take(&self, subtask: &SubtaskConfig) -> Option<Profile> {
        let mut last = self.0.lock();
        let cached = last.take_if(|cached| cached.key == cache_key(subtask))?;
        if cached.detected_at.elapsed() < MAX_AGE { Some(cached.profile) } else { None }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_proto::config::TaskConfig;

    use super::*;

    #[test]
    fn profile_is_used_once_and_only_for_its_target() {
        let at = |port: u16| {
            let target = format!("target-database: {{host: h, port: {port}, user: u}}");
            let file = format!("name: t\ntask-mode: all\n{target}\nmysql-instances: [{{source-id: s}}]\n");
            TaskConfig::parse(&file).unwrap().subtask("s").unwrap()
        };
        let (checked, own, other) = (ProfileCache::default(), at(1), at(2));
        checked.set(&own, Some(Profile::default()));
        assert_eq!([&other, &own, &own].map(|subtask| checked.take(subtask).is_some()), [false, true, false]);
        checked.set(&own, Some(Profile::default()));
        checked.set(&own, None);
        assert!(checked.take(&own).is_none());
    }
}
