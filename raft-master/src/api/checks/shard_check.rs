//! The pre-check of merged tables. It runs on the leader, because a worker sees only the shards of its own source.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{
    CheckState,
    config::SubtaskConfig,
    error::{Code, SHARD_KEY_ADVICE},
    worker::{CheckItem, ShardCounter, ShardDefinition},
};
use dm_schema::{SqlMode, TableDefaults, TableModel, shard_load_problems};

const ITEM: &str = "schema_of_shard_tables";
const COUNTER_ITEM: &str = "auto_increment_ID";

struct Shard<'a> {
    source: &'a str,
    table: &'a str,
    model: TableModel,
}

/// Returns an item for each target table that the load may create with columns that do not fit all of its shards.
/// `definitions` has the source of each definition. `task` is any of the task's subtasks.
pub(super) fn check_shards(task: &SubtaskConfig, definitions: &[(&str, ShardDefinition)]) -> Vec<CheckItem> {
    let mut tables: BTreeMap<&str, Vec<Shard<'_>>> = BTreeMap::new();
    for (source, definition) in definitions {
        // The worker has already reported any definition that cannot be parsed, so it is skipped here.
        if let Ok(model) =
            TableModel::parse_create(&definition.create, SqlMode::default(), "", &TableDefaults::default())
        {
            tables.entry(&definition.target).or_default().push(Shard {
                source,
                table: &definition.table,
                model,
            });
        }
    }

    tables.into_iter().filter_map(|(target, shards)| check_table(task, target, &shards)).collect()
}

/// Returns the failure or warning about the `shards` of one target table, if there is one.
fn check_table(task: &SubtaskConfig, target: &str, shards: &[Shard<'_>]) -> Option<CheckItem> {
    let (mismatch, fails) = if let Some(mismatch) = first_mismatch(shards, false) {
        (mismatch, true)
    } else if let Some(mismatch) = first_mismatch(shards, true) {
        // A narrower column stops the load only at a value that does not fit. So, as in DM, it is a failure for a task
        // with a shard mode, and a warning for other tasks.
        (mismatch, task.shard_mode.is_some())
    } else {
        // Different servers may print the same expression differently, so a difference is only a warning.
        (first_other_expression(shards)?, false)
    };

    let message = format!("the shards of {target} have different columns: {mismatch}");
    let is_ignored = [ITEM, "all"].iter().any(|name| task.ignore_checks.contains(*name));
    match (fails, is_ignored) {
        (true, false) => Some(item(CheckState::Failure, message)),
        (true, true) => {
            Some(item(CheckState::Warning, format!("ignored through `ignore-checking-items`: {message}")))
        }
        (false, false) => Some(item(CheckState::Warning, message)),
        (false, true) => None,
    }
}

/// Describes the first shard that may not fit the merged table. Any source may create that table from its first shard,
/// so the first shard of each source is compared with all shards. `with_narrower` also reports narrower columns.
fn first_mismatch(shards: &[Shard<'_>], with_narrower: bool) -> Option<String> {
    let mut sources = BTreeSet::new();
    for first in shards.iter().filter(|shard| sources.insert(shard.source)) {
        for shard in shards {
            let problems = shard_load_problems(&first.model, &shard.model, with_narrower);
            if !problems.is_empty() {
                return Some(format!(
                    "a target table like {} of source {} does not accept the rows of {} of source {}: {}",
                    first.table,
                    first.source,
                    shard.table,
                    shard.source,
                    problems.join("; ")
                ));
            }
        }
    }
    None
}

/// Describes the first generated column that two shards compute differently.
fn first_other_expression(shards: &[Shard<'_>]) -> Option<String> {
    let first = shards.first()?;
    shards.iter().find_map(|shard| {
        let mut pairs = first.model.columns.iter().filter_map(|own| Some((own, shard.model.column(&own.name)?)));
        let (one, other) = pairs.find(|(one, other)| one.has_other_expression(other))?;
        Some(format!(
            "column {} is {} in {} of source {}, but {} in {} of source {}, and the target can compute only one",
            one.name, one.expression.0, first.table, first.source, other.expression.0, shard.table, shard.source
        ))
    })
}

/// Returns a warning for each target table into which two shards may generate the same key.
pub(super) fn check_counters(task: &SubtaskConfig, counters: &[(&str, ShardCounter)]) -> Vec<CheckItem> {
    if [COUNTER_ITEM, "all"].iter().any(|name| task.ignore_checks.contains(*name)) {
        return Vec::new();
    }

    let mut tables: BTreeMap<&str, Vec<(&str, &ShardCounter)>> = BTreeMap::new();
    for (source, counter) in counters {
        tables.entry(&counter.target).or_default().push((source, counter));
    }

    let check = |shards: Vec<(&str, &ShardCounter)>| {
        let mut pairs = shards
            .iter()
            .enumerate()
            .flat_map(|(n, later)| shards[..n].iter().map(move |earlier| (earlier, later)));
        let ((source, one), (other_source, other)) =
            pairs.find(|((_, one), (_, other))| may_collide(one, other))?;
        Some(CheckItem {
            name: COUNTER_ITEM.to_owned(),
            state: CheckState::Warning.into(),
            message: format!(
                "{} of source {source} and {} of source {other_source} may generate the same value in the \
                 AUTO_INCREMENT column {}, which is a unique key of {}",
                one.table, other.table, one.column, one.target
            ),
            instruction: format!(
                "{SHARD_KEY_ADVICE} If the application keeps the values distinct, add `{COUNTER_ITEM}` to \
                 `ignore-checking-items`."
            ),
            ..CheckItem::default()
        })
    };
    tables.into_values().filter_map(check).collect()
}

/// Returns false if the servers of two shards generate interleaved values: the same increment with different offsets.
/// A server ignores an offset that exceeds its increment, so an offset that large does not separate the values.
fn may_collide(one: &ShardCounter, other: &ShardCounter) -> bool {
    one.increment != other.increment
        || one.offset == other.offset
        || one.offset.max(other.offset) > one.increment
}

fn item(state: CheckState, message: String) -> CheckItem {
    let error = Code::ShardColumnsDiffer.error(message.clone());
    CheckItem {
        name: ITEM.to_owned(),
        message,
        instruction: error.workaround.to_string(),
        error: (state == CheckState::Failure).then(|| (&error).into()),
        state: state.into(),
        ..CheckItem::default()
    }
}
