//! Applies `ignore-checking-items` to the results of the pre-check.
use std::collections::BTreeSet;

use dm_worker_core::{added::ADDED_TABLES, rules::TEXT_CASCADES_ITEM};
use dm_worker_db::problem::Impact;

use crate::{
    items::{CheckItems, SOURCE_CONNECTION, TARGET_CONNECTION},
    start_point::START_TIME_ITEM,
    transform, unlogged_copy,
};

/// The items that cannot be ignored, because the task cannot be checked or run without them.
const MANDATORY_ITEMS: [&str; 11] = [
    SOURCE_CONNECTION,
    TARGET_CONNECTION,
    "source_config",
    "task_config",
    "deadline",
    "table_map",
    "rules",
    "replication_loop",
    START_TIME_ITEM,
    transform::ITEM,
    unlogged_copy::ITEM,
];
/// Pairs of a name in `ignore-checking-items` and an additional item that the name covers.
const ITEM_ALIASES: [(&str, &str); 7] = [
    ("downstream_table_empty", super::target_rows::ITEM),
    ("table_schema", "table_keys"),
    ("primary_key", "table_keys"),
    ("table_schema", "target_columns"),
    ("table_schema", "target_table_engine"),
    ("dump_privilege", "select_privilege"),
    ("dump_privilege", "dump_lock"),
];

/// Removes the warnings of ignored items, and downgrades their failures to warnings, so that the operator
/// still sees what may stop the task later. `MANDATORY_ITEMS` stay unchanged, even with `all`.
pub(crate) fn apply_ignored_items(ignored: &BTreeSet<String>, items: &mut CheckItems) {
    let all = ignored.contains("all");
    let covers = |item: &str| {
        let is_covered_by_alias =
            ITEM_ALIASES.iter().any(|(alias, covered)| *covered == item && ignored.contains(*alias));
        // `all` does not cover the added tables. The task repeats that check when it starts, and accepts only the
        // item's own name as the confirmation that the target has the rows.
        // The same holds for the cascades on text, which the task checks again for each new foreign key.
        let is_covered_by_all = all && item != ADDED_TABLES && item != TEXT_CASCADES_ITEM;
        !MANDATORY_ITEMS.contains(&item)
            && (is_covered_by_all || is_covered_by_alias || ignored.contains(item))
    };

    let list = items.list_mut();
    list.retain(|item| item.impact != Impact::Warning || !covers(&item.name));
    for item in list.iter_mut().filter(|item| item.is_blocker()) {
        if covers(&item.name) {
            item.tolerate();
            item.message = format!("ignored through `ignore-checking-items`: {}", item.message);
            item.error = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dm_proto::error::Code;
    use dm_worker_db::failure::Failure;

    fn states(ignored: &[&str]) -> Vec<(String, String)> {
        let mut items = CheckItems::default();
        for name in ["version", "binlog_format", "target_columns", "source_connection", START_TIME_ITEM] {
            items.fail(name, &Failure::new(Code::CheckFailed, "why"));
        }
        items.warn("server_id", "m", "");
        apply_ignored_items(&ignored.iter().map(ToString::to_string).collect(), &mut items);
        items.into_response().items.into_iter().map(|i| (i.name, i.state)).collect()
    }

    #[test]
    fn the_names_of_dm_cover_their_counterparts() {
        for (name, item) in
            [("primary_key", "table_keys"), ("downstream_table_empty", crate::target_rows::ITEM)]
        {
            let mut items = CheckItems::default();
            items.warn(item, "m", "");
            apply_ignored_items(&[name.to_owned()].into(), &mut items);
            assert!(items.into_response().items.is_empty(), "{name}");
        }
    }

    #[test]
    fn ignoring_downgrades_failures_and_removes_warnings() {
        let state = |ignored: &[&str], name: &str| {
            states(ignored).into_iter().find(|(n, _)| n == name).map(|(_, s)| s)
        };
        assert_eq!(state(&[], "binlog_format").as_deref(), Some("failure"));
        assert_eq!(state(&["binlog_format"], "binlog_format").as_deref(), Some("warning"));
        assert_eq!(state(&["binlog_format"], "version").as_deref(), Some("failure"));
        assert_eq!(state(&["table_schema"], "target_columns").as_deref(), Some("warning"));
        assert_eq!(state(&["all"], "version").as_deref(), Some("warning"));
        assert_eq!(state(&["all"], "source_connection").as_deref(), Some("failure"));
        assert_eq!(state(&["all"], START_TIME_ITEM).as_deref(), Some("failure"));
        assert_eq!(state(&["version"], "server_id").as_deref(), Some("warning"));
        assert_eq!(state(&["server_id"], "server_id"), None);
    }
}
