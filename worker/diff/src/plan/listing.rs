//! Lists the target tables of a subtask, each with the source tables whose rows it receives.
use std::collections::BTreeMap;

use dm_proto::{diff::selects_table, error::shell_word};
use dm_schema::TableName;
use dm_worker_core::{
    checkpoint::read_lookalikes,
    guards::{is_ignored, visibility},
    rules::Rules,
};
use dm_worker_db::{
    catalog::{self, TableSize},
    failure::Failure,
    server::ServerInfo,
};

use crate::servers::{Servers, Source};

/// A source table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Shard {
    /// The index in [`Servers::sources`].
    pub source: usize,
    pub name: TableName,
}

/// A target table and its source tables, on all sources of the task.
#[derive(Debug, Clone)]
pub(crate) struct TableGroup {
    pub target: TableName,
    /// The source tables, sorted.
    pub shards: Vec<Shard>,
    /// The estimated number of rows on this subtask's source.
    pub estimated_rows: u64,
    pub estimated_row_bytes: u64,
    /// Describes a source that may have further shards but cannot be read.
    pub unreadable_source: Option<String>,
    /// Whether extra rows do not count, because they may have another owner.
    pub ignores_extra_rows: bool,
}

impl TableGroup {
    /// Creates a group without shards.
    pub(crate) fn empty(target: TableName) -> Self {
        Self {
            target,
            shards: Vec::new(),
            estimated_rows: 0,
            estimated_row_bytes: 0,
            unreadable_source: None,
            ignores_extra_rows: false,
        }
    }

    /// Returns whether `--tables` selects the table by its name on the target or on any source.
    pub(crate) fn is_selected(&self, selection: &[String]) -> bool {
        let is_named = |name: &TableName| selects_table(selection, &name.schema, &name.table);
        selection.is_empty()
            || is_named(&self.target)
            || self.shards.iter().any(|shard| is_named(&shard.name))
    }

    /// Returns the group with the shards that exist now, which may be none.
    pub(crate) async fn refreshed(&self, servers: &Servers) -> Result<Self, Failure> {
        let has_one_origin = |source: &Source| {
            !source.rules.routes_to(&self.target)
                && (source.config.source_id == servers.context.source_id
                    || !source.rules.may_write_to(&self.target))
        };
        if servers.sources.iter().all(has_one_origin) {
            return Ok(self.clone());
        }

        let current =
            list_groups(servers, false).await?.into_iter().find(|group| group.target == self.target);
        let (shards, unreadable_source) =
            current.map(|group| (group.shards, group.unreadable_source)).unwrap_or_default();
        Ok(Self { shards, unreadable_source, ..self.clone() })
    }
}

/// Formats a name as reports show it: `database.table`.
pub(crate) fn plain_name(name: &TableName) -> String {
    format!("{}.{}", name.schema, name.table)
}

/// Returns the target table into which a source table is loaded or replicated, if any.
pub(crate) fn target_of(rules: &Rules, source: &TableName) -> Result<Option<TableName>, Failure> {
    match rules.target_of(source)? {
        Some(target) => Ok(Some(target)),
        None => rules.load_target_of(source),
    }
}

/// Explains why the shards of a source are unknown, and how to make them comparable.
fn stopped_source_reason(task: &str, source: &str) -> String {
    let file = format!("{task}.yaml");
    format!(
        "the task does not run on source {source}; start it there with `dmctl start-task -s {} {}`, then repeat the diff",
        shell_word(source),
        shell_word(&file)
    )
}

/// Lists the target tables that this subtask's source writes. Estimates, which are slow to read, are 0 unless
/// `with_sizes` is set.
pub(crate) async fn list_groups(servers: &Servers, with_sizes: bool) -> Result<Vec<TableGroup>, Failure> {
    let key = |name: &TableName| {
        if servers.context.profile.folds_names { name.quoted().to_lowercase() } else { name.quoted() }
    };

    // This subtask's source determines which groups exist.
    let mut groups = BTreeMap::new();
    for (table, target) in list_migrated_tables(&servers.sources[servers.own], with_sizes).await? {
        let group = groups.entry(key(&target)).or_insert_with(|| TableGroup::empty(target));
        group.shards.push(Shard { source: servers.own, name: table.name });
        group.estimated_rows += table.rows;
        group.estimated_row_bytes = group.estimated_row_bytes.max(table.row_bytes);
    }

    // The other sources add their shards to these groups.
    let mut unreadable: Vec<(String, &Rules)> = servers
        .unknown_sources
        .iter()
        .map(|(id, rules)| (stopped_source_reason(&servers.context.task, id), rules))
        .collect();
    for (index, source) in servers.sources.iter().enumerate() {
        if index == servers.own || !groups.values().any(|group| source.rules.may_write_to(&group.target)) {
            continue;
        }
        match list_migrated_tables(source, false).await {
            Ok(tables) => {
                for (table, target) in tables {
                    if let Some(group) = groups.get_mut(&key(&target)) {
                        group.shards.push(Shard { source: index, name: table.name });
                    }
                }
            }
            Err(failure) => unreadable.push((failure.message_with_cause(), &source.rules)),
        }
    }

    for (index, source) in servers.sources.iter().enumerate() {
        // The rows of a shard that the account cannot see would look like extra rows, and a repair would delete them.
        // If a source has hidden tables, mark every group into which such a table may be merged.
        let may_merge = |group: &TableGroup| {
            if index == servers.own {
                source.rules.routes_to(&group.target)
            } else {
                source.rules.may_write_to(&group.target)
            }
        };
        if !groups.values().any(may_merge) {
            continue;
        }

        // If the privileges cannot be read, tables may be hidden too, so an error counts like a finding.
        if let Ok(Some(hidden)) | Err(hidden) = hidden_tables(source).await {
            for group in groups.values_mut().filter(|group| may_merge(group)) {
                group.unreadable_source = Some(hidden.message_with_cause());
            }
        }
    }

    for group in groups.values_mut() {
        group.shards.sort();
        if let Some((reason, _)) = unreadable.iter().find(|(_, rules)| rules.may_write_to(&group.target)) {
            group.unreadable_source = Some(reason.clone());
        }
    }
    Ok(groups.into_values().collect())
}

/// Lists the migrated tables of a source, each with its name on the target.
async fn list_migrated_tables(
    source: &Source,
    with_sizes: bool,
) -> Result<Vec<(TableSize, TableName)>, Failure> {
    let mut session = source.server.session().await?;

    let tables = if with_sizes {
        dm_worker_scan::list_tables(session.begin_use()?).await?
    } else {
        let message = format!("cannot list the tables of source {}", source.config.source_id);
        let names =
            source.server.timeout().query(&message, catalog::list_user_tables(session.begin_use()?)).await?;
        names.into_iter().map(|name| TableSize { name, rows: 0, row_bytes: 0 }).collect()
    };

    session.end_use();
    let names: Vec<_> = tables.iter().map(|table| table.name.clone()).collect();
    read_lookalikes(&source.rules, &source.subtask, &names).await?;

    let mut migrated = Vec::new();
    for table in tables {
        let target = if source.subtask.task_mode.syncs() {
            target_of(&source.rules, &table.name)?
        } else {
            source.rules.load_target_of(&table.name)?
        };
        if let Some(target) = target {
            migrated.push((table, target));
        }
    }
    Ok(migrated)
}

/// Returns a finding if the task selects tables that the source's account cannot see, so that the list lacks them.
pub(crate) async fn hidden_tables(source: &Source) -> Result<Option<Failure>, Failure> {
    if is_ignored(&source.subtask, visibility::ITEM) {
        return Ok(None);
    }

    let mut session = source.server.session().await?;
    let conn = session.begin_use()?;
    let reading =
        async { Ok((ServerInfo::of_source(conn).await?.grants, visibility::read_schemas(conn).await?)) };
    let (grants, schemas) =
        source.server.timeout().run("cannot read the privileges of the source's account", reading).await?;
    session.end_use();
    Ok(visibility::hidden_tables(&grants, &schemas, &source.subtask, &source.rules))
}
