//! Reports the target of each source table, the rule that decides it, and the rules that match nothing.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{
    config::{SubtaskConfig, TablePattern},
    error::{Code, Scope},
};
use dm_schema::{AllowReason, NEVER_EVENTS, TableName, UnusedEntry};
use dm_worker_core::rules::Rules;
use dm_worker_db::failure::Failure;

use crate::items::CheckItems;

const TABLE_MAP_ITEM: &str = "table_map";
const RULES_ITEM: &str = "rules";
/// The limit for one source. Further lines are only counted.
const MAX_LINES: usize = 100;

/// Reports where each source table is routed or why it is skipped. Warns about rules that match nothing, and
/// reports a failure for names that differ only in letter case.
pub(crate) fn check_table_map(
    subtask: &SubtaskConfig,
    rules: &Rules,
    tables: &[TableName],
    views: &[TableName],
    items: &mut CheckItems,
) {
    let mut map = TableMap {
        warnings: unused_list_entries(subtask, rules, &[tables, views].concat(), items),
        ..TableMap::default()
    };

    let mut lines = Vec::new();
    for name in tables {
        let reason = rules.allow.reason(&name.schema, &name.table);
        let line = if reason.allows() {
            let Some(line) = map.add_replicated_table(subtask, rules, name) else { continue };
            line
        } else {
            format!("{name} skipped ({})", describe_skip_reason(subtask, reason))
        };
        if lines.len() < MAX_LINES {
            lines.push(line);
        }
    }

    // A filter also counts as used if it matches only a database.
    let schemas: BTreeSet<&str> = tables.iter().map(|table| table.schema.as_str()).collect();
    for schema in schemas.iter().filter(|schema| rules.allow.allows_schema(schema)) {
        map.used_filters.extend(rules.events.matching_rule_names(schema, "").map(str::to_owned));
    }

    items.pass_with_message(TABLE_MAP_ITEM, format_table_map(subtask, tables.len(), map.replicated, &lines));
    report_unused_rules(subtask, &map.used_routes, &map.used_filters, map.warnings, items);
    check_case_collisions(subtask, &map.source_names, &map.target_names, items);
}

/// What the replicated tables of one source show about the task's rules.
#[derive(Default)]
struct TableMap {
    replicated: usize,
    /// Indexes into the task's routes.
    used_routes: BTreeSet<usize>,
    used_filters: BTreeSet<String>,
    warnings: Vec<RuleWarning>,
    /// The tables on each server, grouped by their lower-case names.
    source_names: BTreeMap<(String, String), BTreeSet<TableName>>,
    target_names: BTreeMap<TableName, BTreeSet<TableName>>,
}

impl TableMap {
    /// Records a table that the block-allow-list allows, and returns its line. Returns `None` if the table's route is
    /// ambiguous, which a separate item reports.
    fn add_replicated_table(
        &mut self,
        subtask: &SubtaskConfig,
        rules: &Rules,
        name: &TableName,
    ) -> Option<String> {
        self.replicated += 1;
        let lower_case = (name.schema.to_lowercase(), name.table.to_lowercase());
        self.source_names.entry(lower_case).or_default().insert(name.clone());

        let target = rules.router.route_name(name).ok()?;
        let route = rules.router.matching_rule_index(&name.schema, &name.table).ok().flatten();
        let route_label = match route.and_then(|index| subtask.routes.get(index)) {
            Some(route) => format!("route `{}`", route.name),
            None => "no route".to_owned(),
        };
        self.used_routes.extend(route);

        let extracted = rules.extracted_columns(name).unwrap_or_default();
        for column in extracted.iter().filter(|column| column.unmatched) {
            let line = format!(
                "{route_label}: the pattern for column {} does not match the name of {name}, so the column \
                 will be empty",
                column.column
            );
            self.warnings.push(RuleWarning { rule: String::new(), line });
        }
        let added_columns =
            extracted.iter().map(|e| format!(", {} = '{}'", e.column, e.value)).collect::<String>();

        let mut filters: Vec<&str> = rules.events.matching_rule_names(&name.schema, &name.table).collect();
        self.used_filters.extend(filters.iter().map(ToString::to_string));
        filters.extend(rules.expressions.filter_names(name));
        let filtered = match filters.as_slice() {
            [] => String::new(),
            names => format!(", filters `{}`", names.join("`, `")),
        };

        self.target_names.entry(target.folded()).or_default().insert(target.clone());
        Some(format!("{name} -> {target} ({route_label}{added_columns}{filtered})"))
    }
}

/// Formats the table map of one source: a header with the table counts, followed by `lines`.
fn format_table_map(subtask: &SubtaskConfig, total: usize, replicated: usize, lines: &[String]) -> String {
    let skipped = total - replicated;
    let mut text = format!(
        "source {}: {total} tables, {replicated} replicated, {skipped} skipped\n  {}",
        subtask.source_id,
        lines.join("\n  ")
    );
    if total > lines.len() {
        text.push_str(&format!("\n  and {} more", total - lines.len()));
    }
    text
}

/// A warning about a rule that has no effect on this source.
struct RuleWarning {
    /// The name of the rule, or empty if the warning is about a single table.
    rule: String,
    line: String,
}

/// Formats the pattern at `index` as `schema.table`.
fn format_table_pattern(tables: &[TablePattern], index: usize) -> String {
    tables.get(index).map(|t| format!("{}.{}", t.schema, t.table)).unwrap_or_default()
}

/// Names the part of the block-allow-list that excludes a table. The result is empty for an allowed table.
fn describe_skip_reason(subtask: &SubtaskConfig, reason: AllowReason) -> String {
    let list = &subtask.block_allow;
    match reason {
        AllowReason::System => "system schema".to_owned(),
        AllowReason::NotInDoDbs => "block-allow-list: not in do-dbs".to_owned(),
        AllowReason::IgnoreDb(index) => {
            format!(
                "block-allow-list: ignore-dbs `{}`",
                list.ignore_dbs.get(index).map_or("", String::as_str)
            )
        }
        AllowReason::IgnoreTable(index) => {
            format!("block-allow-list: ignore-tables `{}`", format_table_pattern(&list.ignore_tables, index))
        }
        AllowReason::NotInDoTables => "block-allow-list: not in do-tables".to_owned(),
        AllowReason::DoTable(_) | AllowReason::Allowed => String::new(),
    }
}

/// Reports `warnings`, and adds a warning for each route and filter of the task that is not in the used sets
/// `routes` and `filters`.
fn report_unused_rules(
    subtask: &SubtaskConfig,
    routes: &BTreeSet<usize>,
    filters: &BTreeSet<String>,
    mut warnings: Vec<RuleWarning>,
    items: &mut CheckItems,
) {
    for (index, route) in subtask.routes.iter().enumerate() {
        let rule = format!("route `{}`", route.name);
        if routes.contains(&index) {
            items.mark_rule_used(RULES_ITEM, rule);
        } else {
            warnings.push(RuleWarning {
                line: format!("{rule} matches no replicated table of the source"),
                rule,
            });
        }
    }

    for filter in &subtask.filters {
        let rule = format!("filter `{}`", filter.name);
        if filters.contains(&filter.name) {
            items.mark_rule_used(RULES_ITEM, rule.clone());
        } else {
            let line = format!("{rule} matches no replicated table of the source");
            warnings.push(RuleWarning { rule: rule.clone(), line });
        }
        for event in filter.events.iter().filter(|e| NEVER_EVENTS.contains(&e.as_str())) {
            let line = format!("{rule}: event type `{event}` never matches in this version");
            warnings.push(RuleWarning { rule: line.clone(), line });
        }
    }

    // Limit only the warnings about tables. The master needs every warning about a rule, because other
    // sources may share the rule.
    let mut table_warnings = 0;
    warnings.retain(|warning| {
        if !warning.rule.is_empty() {
            return true;
        }
        table_warnings += 1;
        table_warnings <= MAX_LINES
    });
    let omitted = table_warnings.saturating_sub(MAX_LINES);
    if omitted > 0 {
        warnings.push(RuleWarning { rule: String::new(), line: format!("and {omitted} more") });
    }

    // Each warning is a separate item, so that a limit on the number of warnings counts them correctly.
    for RuleWarning { rule, line } in warnings {
        items.warn(
            RULES_ITEM,
            format!("source {}: {line}", subtask.source_id),
            "Check the pattern. It also applies to tables that are created later.",
        );
        items.set_last_rule(rule);
    }
}

/// Returns a warning for each entry of the block-allow-list that has no effect, and marks the other entries
/// as used.
fn unused_list_entries(
    subtask: &SubtaskConfig,
    rules: &Rules,
    tables: &[TableName],
    items: &mut CheckItems,
) -> Vec<RuleWarning> {
    let list = &subtask.block_allow;
    let pairs = |tables: &[TablePattern]| {
        (0..tables.len()).map(|i| format_table_pattern(tables, i)).collect::<Vec<_>>()
    };
    let entries = [
        ("do-dbs", list.do_dbs.clone()),
        ("ignore-dbs", list.ignore_dbs.clone()),
        ("do-tables", pairs(&list.do_tables)),
        ("ignore-tables", pairs(&list.ignore_tables)),
    ];

    let found: Vec<UnusedEntry> = rules.allow.unused_entries(tables);
    let mut warnings = Vec::new();
    for (kind, texts) in entries {
        for (index, text) in texts.iter().enumerate() {
            let entry = format!("{kind} `{text}`");
            let rule = format!("block-allow-list `{}`: {entry}", list.name);
            let reason = match found.iter().find(|e| e.list == kind && e.index == index) {
                None => {
                    items.mark_rule_used(RULES_ITEM, rule);
                    continue;
                }
                Some(UnusedEntry { overruled_by: Some(by), .. }) => {
                    format!("has no effect, because {by} takes precedence")
                }
                Some(_) => "matches no table of the source".to_owned(),
            };
            warnings.push(RuleWarning { rule, line: format!("block-allow-list: {entry} {reason}") });
        }
    }
    warnings
}

/// Reports a failure for target tables whose names differ only in letter case, and for such source tables
/// (`names`) unless the task is `case-sensitive`. Both maps group the tables by lower-case name.
fn check_case_collisions(
    subtask: &SubtaskConfig,
    names: &BTreeMap<(String, String), BTreeSet<TableName>>,
    targets: &BTreeMap<TableName, BTreeSet<TableName>>,
    items: &mut CheckItems,
) {
    let list =
        |set: &BTreeSet<TableName>| set.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
    let mut conflicts: Vec<String> = Vec::new();
    if !subtask.case_sensitive {
        let groups = names.values().filter(|set| set.len() > 1);
        conflicts.extend(groups.map(|set| format!("{} of the source", list(set))));
    }
    let groups = targets.values().filter(|set| set.len() > 1);
    conflicts.extend(groups.map(|set| format!("{} on the target", list(set))));
    if conflicts.is_empty() {
        return;
    }

    conflicts.dedup();
    conflicts.truncate(MAX_LINES);
    let failure = Failure::new(
        Code::TargetsDifferByCase,
        format!("source {}: tables differ only in letter case: {}", subtask.source_id, conflicts.join("; ")),
    )
    .scope(Scope::Upstream)
    .workaround(
        "Exclude one of them with block-allow-list, or route them to names that differ in more than case. Rules \
         can distinguish such source tables only with `case-sensitive: true`.",
    );
    items.fail(RULES_ITEM, &failure);
}
