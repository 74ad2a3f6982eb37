//! Which table of the source goes where, which rule says so, and which rules say nothing.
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
/// Lines of one source; the rest is counted.
const MOST_LINES: usize = 100;

/// Tells the map and warns of rules that match nothing; fails for names that the rules can't keep apart.
pub fn check(subtask: &SubtaskConfig, rules: &Rules, tables: &[TableName], items: &mut Items) {
    let (mut lines, mut replicated) = (Vec::new(), 0);
    let mut idle = idle_entries(subtask, rules, tables, items);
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
            // Ambiguous routes are an error of their own.
            let Ok(target) = rules.router.route_name(name) else { continue };
            let route = rules.router.decides(&name.schema, &name.table).ok().flatten();
            let by = match route.and_then(|index| subtask.routes.get(index)) {
                Some(route) => format!("route `{}`", route.name),
                None => "no route".to_owned(),
            };
            routes.extend(route);
            let extracted = rules.extracted(name).unwrap_or_default();
            for column in extracted.iter().filter(|e| e.missed) {
                let line = format!(
                    "{by}: nothing is found in the name of {name} for column {}, which is empty then",
                    column.column
                );
                idle.push(Idle { rule: String::new(), line });
            }
            let adds =
                extracted.iter().map(|e| format!(", {} = '{}'", e.column, e.value)).collect::<String>();
            let mut of_table: Vec<&str> = rules.events.about(&name.schema, &name.table).collect();
            filters.extend(of_table.iter().map(ToString::to_string));
            of_table.extend(rules.expressions.about(name));
            let filtered = match of_table.as_slice() {
                [] => String::new(),
                names => format!(", filters `{}`", names.join("`, `")),
            };
            let folded = TableName::new(target.schema.to_lowercase(), target.table.to_lowercase());
            targets.entry(folded).or_default().insert(target.clone());
            format!("{name} -> {target} ({by}{adds}{filtered})")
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
    warn_of_useless(subtask, &routes, &filters, idle, items);
    collisions(subtask, &names, &targets, items);
}

fn text(subtask: &SubtaskConfig, all: usize, replicated: usize, lines: &[String]) -> String {
    let skipped = all - replicated;
    let mut text = format!(
        "source {}: {all} tables, {replicated} replicated, {skipped} skipped\n  {}",
        subtask.source_id,
        lines.join("\n  ")
    );
    if all > lines.len() {
        text.push_str(&format!("\n  and {} more", all - lines.len()));
    }
    text
}

/// What a rule does not do at this source.
struct Idle {
    /// Empty: it is about one table.
    rule: String,
    line: String,
}

/// An entry as one name.
fn pair(tables: &[TablePattern], index: usize) -> String {
    tables.get(index).map(|t| format!("{}.{}", t.schema, t.table)).unwrap_or_default()
}

fn why(subtask: &SubtaskConfig, reason: AllowReason) -> String {
    let list = &subtask.block_allow;
    match reason {
        AllowReason::System => "a schema of the server".to_owned(),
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

fn warn_of_useless(
    subtask: &SubtaskConfig,
    routes: &BTreeSet<usize>,
    filters: &BTreeSet<String>,
    mut idle: Vec<Idle>,
    items: &mut Items,
) {
    for (index, route) in subtask.routes.iter().enumerate() {
        let rule = format!("route `{}`", route.name);
        if routes.contains(&index) {
            items.used(RULES, rule);
        } else {
            idle.push(Idle { line: format!("{rule} names no replicated table of the source"), rule });
        }
    }
    for filter in &subtask.filters {
        let rule = format!("filter `{}`", filter.name);
        if filters.contains(&filter.name) {
            items.used(RULES, rule.clone());
        } else {
            let line = format!("{rule} matches no replicated table of the source");
            idle.push(Idle { rule: rule.clone(), line });
        }
        for event in filter.events.iter().filter(|e| NEVER_EVENTS.contains(&e.as_str())) {
            let line = format!("{rule}: no event of this version is `{event}`");
            idle.push(Idle { rule: line.clone(), line });
        }
    }
    // Those about rules are as many as there are rules, and the master needs them all: other sources may share them.
    let mut of_tables = 0;
    idle.retain(|idle| {
        of_tables += usize::from(idle.rule.is_empty());
        !idle.rule.is_empty() || of_tables <= MOST_LINES
    });
    let left = of_tables.saturating_sub(MOST_LINES);
    if left > 0 {
        idle.push(Idle { rule: String::new(), line: format!("and {left} more") });
    }
    // One by one: whoever asks for ten warnings gets ten.
    for Idle { rule, line } in idle {
        items.warn(
            RULES,
            format!("source {}: {line}", subtask.source_id),
            "Please check the pattern; it counts for tables that are created later.",
        );
        items.of_rule(rule);
    }
}

/// Entries of the block-allow-list that decide nothing; the others are told as used.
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
    let mut idle = Vec::new();
    for (kind, texts) in entries {
        for (index, text) in texts.iter().enumerate() {
            let entry = format!("{kind} `{text}`");
            let rule = format!("block-allow-list `{}`: {entry}", list.name);
            let why = match found.iter().find(|e| e.list == kind && e.index == index) {
                None => {
                    items.used(RULES, rule);
                    continue;
                }
                Some(IdleEntry { overruled_by: Some(by), .. }) => {
                    format!("never counts, for {by} decides before it")
                }
                Some(_) => "matches no table of the source".to_owned(),
            };
            idle.push(Idle { rule, line: format!("block-allow-list: {entry} {why}") });
        }
    }
    idle
}

fn collisions(
    subtask: &SubtaskConfig,
    names: &BTreeMap<(String, String), BTreeSet<TableName>>,
    targets: &BTreeMap<TableName, BTreeSet<TableName>>,
    items: &mut Items,
) {
    let list =
        |set: &BTreeSet<TableName>| set.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
    let mut bad: Vec<String> = Vec::new();
    if !subtask.case_sensitive {
        let twins = names.values().filter(|set| set.len() > 1);
        bad.extend(twins.map(|set| format!("{} of the source", list(set))));
    }
    let twins = targets.values().filter(|set| set.len() > 1);
    bad.extend(twins.map(|set| format!("{} at the target", list(set))));
    if bad.is_empty() {
        return;
    }
    bad.dedup();
    bad.truncate(MOST_LINES);
    let failure = Failure::new(
        Code::TargetsDifferByCase,
        format!("source {}: tables differ only in letter case: {}", subtask.source_id, bad.join("; ")),
    )
    .scope(Scope::Upstream)
    .workaround("Please exclude one of them with block-allow-list, or set `case-sensitive: true` and give them different names with routes.");
    items.fail(RULES, &failure);
}
