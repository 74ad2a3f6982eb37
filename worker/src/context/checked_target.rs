//! What a pre-check has just found out about a target: the start that follows need not try it all again.
use std::time::{Duration, Instant};

use dm_proto::config::{Endpoint, SubtaskConfig};
use dm_target::Profile;
use parking_lot::Mutex;

/// A server that is replaced takes longer.
const FRESH: Duration = Duration::from_secs(5);

/// The profile of the last pre-check.
#[derive(Default)]
pub struct CheckedTarget(Mutex<Option<(Key, Instant, Profile)>>);

/// The server, and the lane table on which it was tried.
type Key = (Endpoint, String, String);

fn key(subtask: &SubtaskConfig) -> Key {
    (subtask.target.clone(), subtask.meta_schema.as_str().to_owned(), subtask.task.clone())
}

impl CheckedTarget {
    /// `None`: the pre-check has found none.
    pub fn set(&self, subtask: &SubtaskConfig, profile: Option<Profile>) {
        let found = profile.map(|profile| (key(subtask), Instant::now(), profile));
        *self.0.lock() = found;
    }

    /// Once: a second attempt has a reason to look again.
    pub fn take(&self, subtask: &SubtaskConfig) -> Option<Profile> {
        let mut last = self.0.lock();
        let (_, at, profile) = last.take_if(|(of, ..)| *of == key(subtask))?;
        (at.elapsed() < FRESH).then_some(profile)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_proto::config::TaskConfig;

    use super::*;

    #[test]
    fn a_profile_serves_one_start_at_its_own_target_unless_a_later_check_has_failed() {
        let at = |port: u16| {
            let target = format!("target-database: {{host: h, port: {port}, user: u}}");
            let file = format!("name: t\ntask-mode: all\n{target}\nmysql-instances: [{{source-id: s}}]\n");
            TaskConfig::parse(&file).unwrap().subtask("s").unwrap()
        };
        let (checked, own, other) = (CheckedTarget::default(), at(1), at(2));
        checked.set(&own, Some(Profile::default()));
        assert_eq!([&other, &own, &own].map(|subtask| checked.take(subtask).is_some()), [false, true, false]);
        checked.set(&own, Some(Profile::default()));
        checked.set(&own, None);
        assert!(checked.take(&own).is_none());
    }
}
