//! Serialises the rules that select and route tables. The text is stored on the target, to detect changed
//! rules.
use dm_proto::{
    config::{CopiedTables, CopyRule, RouteConfig, SubtaskConfig, TablePattern},
    error::Code,
};
use dm_schema::{BlockAllowRules, RouteRule};
use dm_worker_db::failure::Failure;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::rules::Rules;

/// Serialises the rules that decide which tables are loaded, and where to. The output must stay stable,
/// because it is compared with text that earlier releases have stored.
pub fn rules_text(subtask: &SubtaskConfig) -> String {
    let list = &subtask.block_allow;
    let tables = |patterns: &[TablePattern]| -> Vec<_> {
        patterns.iter().map(|t| json!([t.schema, t.table])).collect()
    };
    let route = |route: &RouteConfig| {
        let extracted: Vec<_> =
            route.extract.iter().map(|e| json!([e.from.keys().0, e.regexp, e.column])).collect();
        json!([route.schema_pattern, route.table_pattern, route.target_schema, route.target_table, extracted])
    };
    let routes: Vec<_> = subtask.routes.iter().map(route).collect();
    let online = subtask.online_ddl.as_ref().map(|o| json!([o.shadow, o.trash]));

    let mut all = vec![
        json!(subtask.case_sensitive),
        json!([list.do_dbs, list.ignore_dbs]),
        json!([tables(&list.do_tables), tables(&list.ignore_tables)]),
        json!(routes),
        json!(online),
    ];

    // INSERT expression filters exclude rows from the load, so they belong to these rules.
    let filters = subtask.expressions.iter().filter(|f| f.insert.is_some());
    let filters: Vec<_> = filters.map(|f| json!([f.schema, f.table, f.insert])).collect();
    if !filters.is_empty() {
        all.push(json!(filters));
    }
    json!(all).to_string()
}

/// Returns [`rules_text`] extended by the `where` condition and the table selection of a partial load.
pub fn load_rules_text(subtask: &SubtaskConfig) -> String {
    let text = rules_text(subtask);
    let load = &subtask.mydumper;
    if load.condition.is_none() && load.tables == CopiedTables::default() {
        return text;
    }

    let rule = |r: &CopyRule| json!([r.copies, r.tables.schema, r.tables.table]);
    let rules: Option<Vec<_>> = load.tables.rules.as_ref().map(|rules| rules.iter().map(rule).collect());
    let part = json!({ "where": load.condition, "databases": load.tables.databases, "tables": rules });

    // The text is a JSON array, to which the part is appended.
    format!("{},{part}]", text.strip_suffix(']').unwrap_or(&text))
}

type Names = Vec<String>;
type TablePatterns = Vec<(String, String)>;

/// A serialised route. The last element holds the extracted columns, which do not affect routing.
type Route = (String, Option<String>, String, Option<String>, Value);

/// Rebuilds the rules that select and route tables from the output of [`rules_text`]. Filters are not
/// restored.
pub fn parse_rules_text(text: &str) -> Result<Rules, Failure> {
    let broken = |e: serde_json::Error| {
        Failure::new(Code::CheckpointBroken, "cannot parse the table rules that are stored in the checkpoint")
            .cause(e)
    };
    let parts: Vec<Value> = serde_json::from_str(text).map_err(broken)?;
    let part = |index: usize| parts.get(index).cloned().unwrap_or_default();
    fn read<T: DeserializeOwned>(value: Value) -> Result<T, serde_json::Error> {
        serde_json::from_value(value)
    }

    let case_sensitive: bool = read(part(0)).map_err(broken)?;
    let (do_dbs, ignore_dbs): (Names, Names) = read(part(1)).map_err(broken)?;
    let (do_tables, ignore_tables): (TablePatterns, TablePatterns) = read(part(2)).map_err(broken)?;
    let routes: Vec<Route> = read(part(3)).map_err(broken)?;
    let online: Option<(Names, Names)> = read(part(4)).map_err(broken)?;

    let patterns = |tables: TablePatterns| {
        tables.into_iter().map(|(schema, table)| dm_schema::TablePattern { schema, table }).collect()
    };
    let list = BlockAllowRules {
        do_dbs,
        do_tables: patterns(do_tables),
        ignore_dbs,
        ignore_tables: patterns(ignore_tables),
    };
    let routes = routes.into_iter().map(|(schema, table, to_schema, to_table, _)| RouteRule {
        schema_pattern: schema,
        table_pattern: table.unwrap_or_default(),
        target_schema: to_schema,
        target_table: to_table.unwrap_or_default(),
        extract: Vec::new(),
    });
    let (shadow, trash) = online.unwrap_or_default();
    Rules::from_table_rules(&list, &routes.collect::<Vec<_>>(), (&shadow, &trash), case_sensitive)
}

/// Returns the part of a [`load_rules_text`] that restricts only the load, if it has one.
pub fn load_selection(text: &str) -> Option<serde_json::Value> {
    serde_json::from_str::<Vec<serde_json::Value>>(text)
        .ok()?
        .pop()
        .filter(|last| last.get("where").is_some())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_proto::config::TaskConfig;
    use dm_schema::TableName;

    use super::*;

    /// A different text for the same rules would stop loads that an earlier release has started.
    #[test]
    fn rules_text_is_stable_and_round_trips() {
        let file = "name: t\ntask-mode: all\nonline-ddl: false\ntarget-database: {host: h, port: 1, user: u}\n\
                    mysql-instances: [{source-id: s, block-allow-list: b, route-rules: [r]}]\n\
                    block-allow-list: {b: {do-dbs: [d], ignore-tables: [{db-name: d, tbl-name: i}]}}\n\
                    routes: {r: {schema-pattern: d, target-schema: e}}\n";
        let task = TaskConfig::parse(file).unwrap();
        let golden = r#"[false,[["d"],[]],[[],[["d","i"]]],[["d",null,"e",null,[]]],null]"#;
        assert_eq!(rules_text(&task.subtasks[0]), golden);
        let rules = parse_rules_text(golden).unwrap();
        let to = |schema, table| rules.target_of(&TableName::new(schema, table)).unwrap();
        assert_eq!(to("D", "x"), Some(TableName::new("e", "x")));
        assert_eq!((to("d", "i"), to("f", "x")), (None, None));
        let online = TaskConfig::parse(&file.replace("online-ddl: false\n", "online-ddl: true\n")).unwrap();
        let rules = parse_rules_text(&rules_text(&online.subtasks[0])).unwrap();
        assert_eq!(rules.target_of(&TableName::new("d", "_x_gho")).unwrap(), None);
        assert!(parse_rules_text("{}").is_err());
    }
}
