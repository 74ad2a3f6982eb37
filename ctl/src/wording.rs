//! Adapts the cluster's advice to a user of `dmctl migrate`, who has flags instead of a task file.

use dm_proto::advice::Advice;

/// The means by which the user can follow advice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Wording {
    #[default]
    TaskFile,
    Flags,
    /// The private cluster also stops with this command.
    FlagsWithoutCluster,
}

impl Wording {
    /// Renders the advice in a text from the cluster.
    pub(crate) fn apply(self, text: &str) -> String {
        match self {
            Self::TaskFile => text.to_owned(),
            Self::Flags => Advice::from(text).for_flags().into(),
            Self::FlagsWithoutCluster => Advice::from(text).for_flags().for_stopped_cluster().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_become_flags_but_names_stay() {
        let text = "Exclude `shop`.`objects` with block-allow-list, or change the task's `objects`. Use `dmctl doctor`.";
        let expected = "Exclude `shop`.`objects` with --exclude, or change --objects. Use another run of `dmctl migrate`.";
        assert_eq!(Wording::FlagsWithoutCluster.apply(text), expected);
        assert_eq!(Wording::TaskFile.apply(text), text);
    }

    #[test]
    fn an_alternative_that_needs_a_task_file_is_omitted() {
        let alternative = "A repair is cheaper than that reload: run `dmctl start-task a.yaml`.";
        assert_eq!(Wording::Flags.apply(&format!("Reload. {alternative}")), "Reload.");
        assert_eq!(Wording::Flags.apply(&format!("Reload. {alternative} Or wait.")), "Reload. Or wait.");
    }

    #[test]
    fn a_restart_needs_no_task_file() {
        let text = "Add `events` to `objects` in the task file, then run `dmctl stop-task a` and `dmctl start-task a.yaml`.";
        assert_eq!(Wording::Flags.apply(text), "Add `events` to --objects, then run `dmctl migrate` again.");
    }
}
