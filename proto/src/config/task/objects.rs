//! The task key `objects`, which selects what is migrated in addition to tables.
use serde::{Deserialize, Deserializer};
use std::collections::BTreeSet;

use super::TaskMode;
use crate::error::{Code, Error};

/// An entry of `objects`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectGroup {
    /// Views.
    Views,
    /// Stored procedures and functions.
    Routines,
    /// Triggers.
    Triggers,
    /// Events of the Event Scheduler.
    Events,
    /// Users and roles with their grants.
    Accounts,
}

impl ObjectGroup {
    /// Every group.
    pub const ALL: [Self; 5] = [Self::Views, Self::Routines, Self::Triggers, Self::Events, Self::Accounts];

    /// Returns the name in the task file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Views => "views",
            Self::Routines => "routines",
            Self::Triggers => "triggers",
            Self::Events => "events",
            Self::Accounts => "accounts",
        }
    }
}

/// Reads `objects` as a list, or as a comma-separated text such as `all`.
pub(super) fn deserialize_objects<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<Vec<String>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "`objects` must be a list or `all`")]
    enum Entries {
        List(Vec<String>),
        Text(String),
    }

    Ok(Option::deserialize(input)?.map(|entries| match entries {
        Entries::List(names) => names,
        Entries::Text(text) => text.split(',').map(str::to_owned).collect(),
    }))
}

/// Validates `objects`. A task needs both a source server and a target to migrate them.
pub(super) fn parse_objects(names: &[String], mode: TaskMode) -> Result<BTreeSet<ObjectGroup>, Error> {
    if !names.is_empty() && matches!(mode, TaskMode::Dump | TaskMode::Load) {
        let message = format!("task: `objects` is not supported with `task-mode: {}`", mode.as_str());
        return Err(Code::ConfigYaml
            .error(message)
            .with_workaround("Remove `objects`: dump files contain only tables."));
    }

    let parse = |name: &String| {
        ObjectGroup::ALL
            .into_iter()
            .find(|group| group.as_str().eq_ignore_ascii_case(name.trim()))
            .ok_or_else(|| {
                let known = ObjectGroup::ALL.map(ObjectGroup::as_str).join(", ");
                Code::ConfigYaml
                    .error(format!("task: `objects` has the unknown entry `{name}`"))
                    .with_workaround(format!("Use one or more of these entries: {known}."))
            })
    };

    let (all, named): (Vec<_>, Vec<_>) =
        names.iter().partition(|name| name.trim().eq_ignore_ascii_case("all"));
    let groups = named.into_iter().map(parse).collect::<Result<_, _>>()?;
    Ok(if all.is_empty() { groups } else { ObjectGroup::ALL.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_a_set_of_known_names() {
        let parse =
            |names: &str, mode| parse_objects(&names.split(',').map(str::to_owned).collect::<Vec<_>>(), mode);
        let parsed = parse("events,Views,events", TaskMode::All).unwrap();
        assert_eq!(parsed, [ObjectGroup::Views, ObjectGroup::Events].into());
        assert!(parse("views,users", TaskMode::All).unwrap_err().message.contains("unknown entry `users`"));
        assert!(parse("views", TaskMode::Dump).unwrap_err().message.contains("task-mode: dump"));
    }
}
