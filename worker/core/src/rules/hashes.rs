//! Hashes the rules that decide which rows a target table gets. The verification records store these hashes, so their
//! input must not change: every verified table would become outdated.
use dm_proto::config::{ExpressionFilterConfig, FilterAction, FilterConfig, SubtaskConfig, TransformConfig};
use dm_schema::TableName;
use dm_worker_db::failure::Failure;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::{Rules, stored::load_rules_text};

/// Returns a hash that changes with any rule of the subtask.
pub(crate) fn hash_task_rules(subtask: &SubtaskConfig) -> u64 {
    let with_patterns = |filter: &FilterConfig| {
        json!([filter.schema_pattern, filter.table_pattern, describe_event_filter(filter)])
    };
    let with_table = |filter: &ExpressionFilterConfig| {
        json!([filter.schema, filter.table, describe_expression_filter(filter)])
    };
    let events = Vec::from_iter(subtask.filters.iter().map(with_patterns));
    let expressions = Vec::from_iter(subtask.expressions.iter().map(with_table));
    hash_with_transform(json!([load_rules_text(subtask), events, expressions]), &subtask.transform)
}

/// Returns a hash of a source table's name and of the rules that affect its rows.
pub(crate) fn hash_table_rules(
    subtask: &SubtaskConfig,
    rules: &Rules,
    source: &TableName,
) -> Result<u64, Failure> {
    let mut events = Vec::new();
    if rules.events.can_filter_table(&source.schema, &source.table) {
        for name in rules.events.matching_rule_names(&source.schema, &source.table) {
            events
                .extend(subtask.filters.iter().find(|filter| filter.name == name).map(describe_event_filter));
        }
    }

    let mut expressions = Vec::new();
    for name in rules.expressions.filter_names(source) {
        let filter = subtask.expressions.iter().find(|filter| filter.name == name);
        expressions.extend(filter.map(describe_expression_filter));
    }

    let extracted = rules.extracted_columns(source)?;
    let extracted = Vec::from_iter(extracted.iter().map(|column| json!([column.column, column.value])));
    let load = json!([rules.selects_for_load(source), rules.condition]);

    let entry = rules.transform.entry_for(source);
    let transform = TransformConfig {
        charset: subtask.transform.charset.clone(),
        tables: entry.into_iter().cloned().collect(),
        ..subtask.transform
    };
    Ok(hash_with_transform(
        json!([source.schema, source.table, events, expressions, extracted, load]),
        &transform,
    ))
}

/// Without a `transform`, the result is the hash that earlier releases have stored.
fn hash_with_transform(rules: Value, transform: &TransformConfig) -> u64 {
    if transform.is_empty() { hash(&rules) } else { hash(&json!([rules, transform.to_value()])) }
}

fn describe_event_filter(filter: &FilterConfig) -> Value {
    let action = match filter.action {
        FilterAction::Do => "do",
        FilterAction::Ignore => "ignore",
        FilterAction::Error => "error",
    };
    json!([action, filter.events, filter.sql_patterns])
}

fn describe_expression_filter(filter: &ExpressionFilterConfig) -> Value {
    json!([filter.insert, filter.update_old, filter.update_new, filter.delete])
}

fn hash(value: &Value) -> u64 {
    xxh3_64(value.to_string().as_bytes())
}
