//! The kinds of hazards, with their item names and messages.
use dm_proto::{config::SubtaskConfig, error::Code};
use dm_schema::{SqlMode, lex::tokenize};
use dm_worker_db::failure::Failure;

/// A message names at most this many objects.
const MAX_NAMES: usize = 30;

/// A condition that is known to leave wrong data on the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hazard {
    Triggers,
    Events,
    Cascades,
    UnloggedReplica,
    UnloggedDatabases,
}

impl Hazard {
    /// Returns the name of the hazard's pre-check item, as used in `ignore-checking-items`.
    pub fn item(self) -> &'static str {
        match self {
            Self::Triggers => "target_triggers",
            Self::Events => "target_events",
            Self::Cascades => "foreign_key_cascades",
            Self::UnloggedReplica => "log_replica_updates",
            Self::UnloggedDatabases => "binlog_db",
        }
    }

    /// Returns the error that names the offending objects, or `None` if there are none.
    pub fn failure(self, objects: &[String]) -> Option<Failure> {
        if objects.is_empty() {
            return None;
        }

        let (code, problem, remedy) = match self {
            Self::Triggers => (
                Code::TargetAutomation,
                "triggers on the target fire on migrated rows, which already include the effects of the source's triggers",
                format!(
                    "Save the definitions of these triggers for after the migration, then run \"{}\" on the target.",
                    statements_for(objects, |name| format!("DROP TRIGGER {name};"))
                ),
            ),
            Self::Events => (
                Code::TargetAutomation,
                "enabled events on the target may repeat changes that also arrive from the source",
                format!(
                    "Run \"{}\" on the target, and enable these events after the migration.",
                    statements_for(objects, |name| format!("ALTER EVENT {name} DISABLE;"))
                ),
            ),
            Self::Cascades => (
                Code::CascadeNotReplicated,
                "foreign key cascades are not in the source's binlog, and the target would not perform them",
                "Migrate all rows and changes of the parent table, and give the child table on the target the \
                 same foreign key as on the source. Alternatively, exclude the child table.".to_owned(),
            ),
            Self::UnloggedReplica => (
                Code::ReplicaUpdatesNotLogged,
                "log_slave_updates is OFF on the source, so replicated changes are missing from its binlog",
                "Restart the source with log_slave_updates=ON, or use its primary as the source.".to_owned(),
            ),
            Self::UnloggedDatabases => (
                Code::CheckFailed,
                "binlog-do-db or binlog-ignore-db keeps the changes of these databases out of the source's binlog",
                "Remove these options from the configuration of the source server and restart it, or exclude the \
                 databases with block-allow-list.".to_owned(),
            ),
        };

        let failure = Failure::new(code, format!("{problem}: {}", format_name_list(objects)));
        Some(failure.workaround(format!(
            "{remedy} If the migrated tables are not affected, add `{}` to `ignore-checking-items`.",
            self.item()
        )))
    }
}

/// Builds a statement for each object that a message names. Each of `objects` begins with a quoted, qualified name.
fn statements_for(objects: &[String], statement: impl Fn(&str) -> String) -> String {
    let names = objects.iter().take(MAX_NAMES).filter_map(|object| leading_name(object));
    names.map(statement).collect::<Vec<_>>().join(" ")
}

/// Returns the qualified name with which `object` begins: the database, the dot and the name.
fn leading_name(object: &str) -> Option<&str> {
    let tokens = tokenize(object, SqlMode::default()).ok()?;
    let [_, _, name, ..] = tokens.as_slice() else { return None };
    object.get(..name.end)
}

/// Returns whether `ignore-checking-items` covers an item. An ignored item is not enforced at run time either.
pub fn is_ignored(subtask: &SubtaskConfig, item: &str) -> bool {
    subtask.ignore_checks.contains(item) || subtask.ignore_checks.contains("all")
}

/// Joins names for a message, and counts those that do not fit.
pub fn format_name_list(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMES) {
        Some((shown, rest)) if !rest.is_empty() => format!("{} and {} more", shown.join(", "), rest.len()),
        _ => names.join(", "),
    }
}
