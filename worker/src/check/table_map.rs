//! Reports the target of each source table, the rule that decides it, and the rules that match nothing.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{
    config::{SubtaskConfig, TablePattern},
    error::{Code, Scope},
};
use dm_schema::{AllowReason, IdleEntry, NEVER_EVENTS, TableName};

use super::Items;
use crate::{failure::Failure, rules::Rules};

const MAP: &str = "table_map";
const RULES: &str = "rules";
/// The limit for one source. Further lines are only counted.
const MOST_LINES: usize = 100;

/// Reports where each source table is routed or why it is skipped. Warns about rules that match nothing, and
/// reports a failure for names that differ only in letter case.
pub fn check(subtask: &SubtaskConfig, rules: &Rules, tables: &[TableName], items: &mut Items) {
    let (mut lines, mut replicated) = (Vec::new(), 0);
    let mut warnings = idle_entries(subtask, rules, tables, items);
    let (mut routes, mut filters) = (BTreeSet::new(), BTreeSet::new());
    let mut targets: BTreeMap<TableName, BTreeSet<TableName>> = BTreeMap::new();
    let mut names: BTreeMap<(String, String), BTreeSet<TableName>> = BTreeMap::new();
    for name in tables {
        let reason = rules.allow.reason(&name.schema, &name.table);
        let line = if reason.allows() {
            replicated += 1;
            names
                .entry((name.schema.to_lowercase(), name.table.to_lowercase()))
                .or_default()
                .insert(name.clone());
            // A separate item reports ambiguous routes.
            let Ok(target) = rules.router.route_name(name) else { continue };
            let route = rules.router.decides(&name.schema, &name.table).ok().flatten();
            let route_label = match route.and_then(|index| subtask.routes.get(index)) {
                Some(route) => format!("route `{}`", route.name),
                None => "no route".to_owned(),
            };
            routes.extend(route);
            let extracted = rules.extracted(name).unwrap_or_default();
            for column in extracted.iter().filter(|e| e.missed) {
                let line = format!(
                    "{route_label}: the pattern for column {} does not match the name of {name}, so the column \
                     will be empty",
                    column.column
                );
                warnings.push(Idle { rule: String::new(), line });
            }
            let added_columns =
                extracted.iter().map(|e| format!(", {} = '{}'", e.column, e.value)).collect::<String>();
            let mut table_filters: Vec<&str> = rules.events.about(&name.schema, &name.table).collect();
            filters.extend(table_filters.iter().map(ToString::to_string));
            table_filters.extend(rules.expressions.about(name));
            let filtered = match table_filters.as_slice() {
                [] => String::new(),
                names => format!(", filters `{}`", names.join("`, `")),
            };
            let folded = TableName::new(target.schema.to_lowercase(), target.table.to_lowercase());
            targets.entry(folded).or_default().insert(target.clone());
            format!("{name} -> {target} ({route_label}{added_columns}{filtered})")
        } else {
            format!("{name} skipped ({})", why(subtask, reason))
        };
        if lines.len() < MOST_LINES {
            lines.push(line);
        }
    }
    let schemas: BTreeSet<&str> = tables.iter().map(|t| t.schema.as_str()).collect();
    for schema in schemas.iter().filter(|s| rules.allow.allows_schema(s)) {
        filters.extend(rules.events.about(schema, "").map(str::to_owned));
    }
    items.tell(MAP, text(subtask, tables.len(), replicated, &lines));
    warn_of_useless(subtask, &routes, &filters, warnings, items);
    collisions(subtask, &names, &targets, items);
}

/// Formats the table map of one source: a header with the table counts, followed by `lines`.
fn text(subtask: &SubtaskConfig, total: usize, replicated: usize, lines: &[String]) -> String {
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
struct Idle {
    /// The name of the rule, or empty if the warning is about a single table.
    rule: String,
    line: String,
}

/// Formats the pattern at `index` as `schema.table`.
fn pair(tables: &[TablePattern], index: usize) -> String {
    tables.get(index).map(|t| format!("{}.{}", t.schema, t.table)).unwrap_or_default()
}

/// Names the part of the block-allow-list that excludes a table. The result is empty for an allowed table.
fn why(subtask: &SubtaskConfig, reason: AllowReason) -> String {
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
            format!("block-allow-list: ignore-tables `{}`", pair(&list.ignore_tables, index))
        }
        AllowReason::NotInDoTables => "block-allow-list: not in do-tables".to_owned(),
        AllowReason::DoTable(_) | AllowReason::Allowed => String::new(),
    }
}

/// Reports `warnings`, and adds a warning for each route and filter of the task that is not in the used sets
/// `routes` and `filters`.
fn warn_of_useless(
    subtask: &SubtaskConfig,
    routes: &BTreeSet<usize>,
    filters: &BTreeSet<String>,
    mut warnings: Vec<Idle>,
    items: &mut Items,
) {
    for (index, route) in subtask.routes.iter().enumerate() {
        let rule = format!("route `{}`", route.name);
        if routes.contains(&index) {
            items.used(RULES, rule);
        } else {
            warnings.push(Idle { line: format!("{rule} matches no replicated table of the source"), rule });
        }
    }
    for filter in &subtask.filters {
        let rule = format!("filter `{}`", filter.name);
        if filters.contains(&filter.name) {
            items.used(RULES, rule.clone());
        } else {
            let line = format!("{rule} matches no replicated table of the source");
            warnings.push(Idle { rule: rule.clone(), line });
        }
        for event in filter.events.iter().filter(|e| NEVER_EVENTS.contains(&e.as_str())) {
            let line = format!("{rule}: event type `{event}` never matches in this version");
            warnings.push(Idle { rule: line.clone(), line });
        }
    }
    // Limit only the warnings about tables. The master needs every warning about a rule, because other
    // sources may share the rule.
    let mut table_warnings = 0;
    warnings.retain(|warning| {
        table_warnings += usize::from(warning.rule.is_empty());
        !warning.rule.is_empty() || table_warnings <= MOST_LINES
    });
    let omitted = table_warnings.saturating_sub(MOST_LINES);
    if omitted > 0 {
        warnings.push(Idle { rule: String::new(), line: format!("and {omitted} more") });
    }
    // Each warning is a separate item, so that a limit on the number of warnings counts them correctly.
    for Idle { rule, line } in warnings {
        items.warn(
            RULES,
            format!("source {}: {line}", subtask.source_id),
            "Check the pattern. It also applies to tables that are created later.",
        );
        items.of_rule(rule);
    }
}

/// Returns a warning for each entry of the block-allow-list that has no effect, and marks the other entries
/// as used.
fn idle_entries(
    subtask: &SubtaskConfig,
    rules: &Rules,
    tables: &[TableName],
    items: &mut Items,
) -> Vec<Idle> {
    let list = &subtask.block_allow;
    let pairs = |tables: &[TablePattern]| (0..tables.len()).map(|i| pair(tables, i)).collect::<Vec<_>>();
    let entries = [
        ("do-dbs", list.do_dbs.clone()),
        ("ignore-dbs", list.ignore_dbs.clone()),
        ("do-tables", pairs(&list.do_tables)),
        ("ignore-tables", pairs(&list.ignore_tables)),
    ];
    let found: Vec<IdleEntry> = rules.allow.idle(tables);
    let mut warnings = Vec::new();
    for (kind, texts) in entries {
        for (index, text) in texts.iter().enumerate() {
            let entry = format!("{kind} `{text}`");
            let rule = format!("block-allow-list `{}`: {entry}", list.name);
            let reason = match found.iter().find(|e| e.list == kind && e.index == index) {
                None => {
                    items.used(RULES, rule);
                    continue;
                }
                Some(IdleEntry { overruled_by: Some(by), .. }) => {
                    format!("has no effect, because {by} takes precedence")
                }
                Some(_) => "matches no table of the source".to_owned(),
            };
            warnings.push(Idle { rule, line: format!("block-allow-list: {entry} {reason}") });
        }
    }
    warnings
}

/// Reports a failure for source tables or target tables whose names differ only in letter case. Both maps
/// group the tables by lower-case name.
fn collisions(
    subtask: &SubtaskConfig,
    names: &BTreeMap<(String, String), BTreeSet<TableName>>,
    targets: &BTreeMap<TableName, BTreeSet<TableName>>,
    items: &mut Items,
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
    conflicts.truncate(MOST_LINES);
    let failure = Failure::new(
        Code::TargetsDifferByCase,
        format!("source {}: tables differ only in letter case: {}", subtask.source_id, conflicts.join("; ")),
    )
    .scope(Scope::Upstream)
    .workaround("Exclude one of them with block-allow-list, or set `case-sensitive: true` and give them different names with routes.");
    items.fail(RULES, &failure);
}
