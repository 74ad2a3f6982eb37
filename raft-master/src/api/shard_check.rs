//! The pre-check of merged tables. It runs on the leader, because a worker sees only the shards of its own source.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{
    CheckState,
    config::SubtaskConfig,
    error::Code,
    worker::{CheckItem, ShardDefinition},
};
use dm_schema::{SqlMode, TableDefaults, TableModel, shard_load_problems};

const ITEM: &str = "schema_of_shard_tables";

struct Shard<'a> {
    source: &'a str,
    table: &'a str,
    model: TableModel,
}

/// Returns an item for each target table that the load may create with columns that do not fit all of its shards.
/// `definitions` has the source of each definition. `task` is any of the task's subtasks.
pub fn check_shards(task: &SubtaskConfig, definitions: &[(&str, ShardDefinition)]) -> Vec<CheckItem> {
    let mut tables: BTreeMap<&str, Vec<Shard<'_>>> = BTreeMap::new();
    for (source, definition) in definitions {
        // The worker reports a definition that cannot be parsed.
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
    let is_ignored = [ITEM, "all"].iter().any(|name| task.ignore_checks.contains(*name));
    let check = |(target, shards): (&str, Vec<Shard<'_>>)| {
        // A narrower column stops the load only at a value that does not fit. Like DM, only a task with a shard mode
        // rejects it.
        let (mismatch, fails) = match first_mismatch(&shards, false) {
            Some(mismatch) => (mismatch, true),
            None => (first_mismatch(&shards, true)?, task.shard_mode.is_some()),
        };
        let message = format!("the shards of {target} have different columns: {mismatch}");
        match (fails, is_ignored) {
            (true, false) => Some(item(CheckState::Failure, message)),
            (true, true) => {
                Some(item(CheckState::Warning, format!("ignored through `ignore-checking-items`: {message}")))
            }
            (false, false) => Some(item(CheckState::Warning, message)),
            (false, true) => None,
        }
    };
    tables.into_iter().filter_map(check).collect()
}

/// Describes the first shard that may not fit the merged table. Any source may create that table, from its first shard.
fn first_mismatch(shards: &[Shard<'_>], with_narrower: bool) -> Option<String> {
    let mut sources = BTreeSet::new();
    shards.iter().filter(|shard| sources.insert(shard.source)).find_map(|first| {
        shards.iter().find_map(|shard| {
            let problems = shard_load_problems(&first.model, &shard.model, with_narrower);
            (!problems.is_empty()).then(|| {
                format!(
                    "a target table like {} of source {} does not accept the rows of {} of source {}: {}",
                    first.table,
                    first.source,
                    shard.table,
                    shard.source,
                    problems.join("; ")
                )
            })
        })
    })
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
