//! The task file as written.

use super::checks::CHECK_ITEMS;
use crate::config::endpoint::DatabaseYaml;
use crate::config::filters::{ExpressionFilterYaml, FilterYaml};
use crate::config::rules::{BlockAllowYaml, RouteYaml};
use crate::config::units::{LoaderYaml, MydumperYaml, SyncerYaml};
use crate::config::validator::ValidatorYaml;
use crate::config::yaml::Section;
use schemars::JsonSchema;
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(super) struct TaskYaml {
    /// Name of the task, unique in the cluster, at most 53 characters. Required.
    pub name: Option<String>,
    /// What the task does. `all`: copy the tables, then follow the binlog. `full`: only copy. `incremental`: only follow the binlog, from
    /// `meta`. `dump`: write the tables into files on the worker. `load`: copy the tables from such files. `load&sync`: do so, then follow
    /// the binlog. Required.
    pub task_mode: Option<String>,
    /// Merge the DDL statements of tables that the routes lead to one table. `pessimistic` and `optimistic` merge alike; they differ in
    /// what `dmctl shard-ddl-lock unlock` does. Default: DDL statements are not merged.
    pub shard_mode: Option<String>,
    /// Older form of `shard-mode: pessimistic`.
    pub is_sharding: Option<bool>,
    /// With `shard-mode: optimistic`: stop the task at a DDL statement that can't be merged at once. Default: `false`.
    pub strict_optimistic_shard_mode: Option<bool>,
    /// Pre-checks that stop nothing: what they find is only a warning. `all` stands for every one.
    #[schemars(extend("x-values" = CHECK_ITEMS))]
    pub ignore_checking_items: Option<Vec<String>>,
    /// Database at the target that holds the progress of the task. Default: `dm_meta`.
    pub meta_schema: Option<String>,
    /// No effect: the lag is measured without a table at the source.
    pub enable_heartbeat: Option<bool>,
    /// No effect: the lag is measured without a table at the source.
    pub heartbeat_update_interval: Option<i64>,
    /// No effect: the lag is measured without a table at the source.
    pub heartbeat_report_interval: Option<i64>,
    /// Time zone in which columns that only the target has get the present time (`DEFAULT CURRENT_TIMESTAMP`). Nothing else depends on it:
    /// TIMESTAMP values travel in UTC, and each DDL statement runs in the time zone that it had at the source. Default: the target's.
    pub timezone: Option<String>,
    /// Compare the names in rules with their letter case. Default: `false`.
    pub case_sensitive: Option<bool>,
    /// `loose` or `strict`, which do the same here: a table without a collation gets the default of the source. Default: `loose`.
    #[serde(rename = "collation_compatible")]
    pub collation_compatible: Option<String>,
    /// The database server to which the task writes. Required.
    pub target_database: Option<DatabaseYaml>,
    /// The sources of the task, one entry for each. Required.
    pub mysql_instances: Option<Vec<Option<InstanceYaml>>>,
    /// Follow the schema changes of gh-ost and pt-online-schema-change: the tools' own tables are left out, and the table that they change
    /// is altered at the target. Default: `true`.
    pub online_ddl: Option<bool>,
    /// Names of the tables that take the place of a changed table: regular expressions whose one group matches the changed table's name.
    /// Default: `^_(.+)_(?:new|gho)$`.
    pub shadow_table_rules: Option<Vec<String>>,
    /// Names of the tools' other tables, in the same form. Default: `^_(.+)_(?:ghc|del|old)$`.
    pub trash_table_rules: Option<Vec<String>>,
    /// Older form of `online-ddl: true`: `gh-ost` or `pt`.
    pub online_ddl_scheme: Option<String>,
    /// Routes by name: tables that get another name at the target. `route-rules` of an instance says which of them count.
    pub routes: Section<RouteYaml>,
    /// Binlog event filters by name: events that are skipped. `filter-rules` of an instance says which of them count.
    pub filters: Section<FilterYaml>,
    /// Expression filters by name: rows that are skipped. `expression-filters` of an instance says which of them count.
    pub expression_filter: Section<ExpressionFilterYaml>,
    /// Lists by name that say which tables are replicated. `block-allow-list` of an instance names the one that counts.
    pub block_allow_list: Section<BlockAllowYaml>,
    /// Older name of `block-allow-list`.
    pub black_white_list: Section<BlockAllowYaml>,
    /// Refused: use `extract-table`, `extract-schema` and `extract-source` of a route.
    #[schemars(with = "Option<BTreeMap<String, String>>")]
    pub column_mappings: Section<serde::de::IgnoredAny>,
    /// Settings by name for reading the source's tables.
    pub mydumpers: Section<MydumperYaml>,
    /// Settings by name for writing the copied rows.
    pub loaders: Section<LoaderYaml>,
    /// Settings by name for following the binlog.
    pub syncers: Section<SyncerYaml>,
    /// Settings by name for comparing changed rows at both ends.
    pub validators: Section<ValidatorYaml>,
    /// No effect: a task leaves no files, and `task-mode: dump` keeps those that it is made for.
    pub clean_dump_file: Option<bool>,
    /// No effect: the binlog says in which `sql_mode` a statement was executed.
    pub ansi_quotes: Option<bool>,
    /// No effect: use `dmctl start-task --remove-meta`.
    pub remove_meta: Option<bool>,
    /// Settings that were experiments in DM.
    pub experimental: Option<ExperimentalYaml>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(super) struct ExperimentalYaml {
    /// No effect: progress is written together with the rows.
    pub async_checkpoint_flush: Option<bool>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(super) struct InstanceYaml {
    /// The source, as `source-id` in its file names it. Required.
    pub source_id: Option<String>,
    /// Where a task with `task-mode: incremental` begins. Default: the end of the source's binlog when the task starts.
    pub meta: Option<MetaYaml>,
    /// Names of binlog event filters. The first one that skips an event, or stops the task at it, decides.
    pub filter_rules: Option<Vec<String>>,
    /// Names of routes.
    pub route_rules: Option<Vec<String>>,
    /// Names of expression filters.
    pub expression_filters: Option<Vec<String>>,
    /// Refused: use `extract-table`, `extract-schema` and `extract-source` of a route.
    pub column_mapping_rules: Option<Vec<String>>,
    /// Name of the list that says which tables are replicated. Default: all tables, except those of the server itself.
    pub block_allow_list: Option<String>,
    /// Older name of `block-allow-list`.
    pub black_white_list: Option<String>,
    /// Name of a block in `mydumpers`.
    pub mydumper_config_name: Option<String>,
    /// Such a block, written in place.
    pub mydumper: Option<MydumperYaml>,
    /// Older form of `threads` of the block, over which it wins.
    pub mydumper_thread: Option<u32>,
    /// Name of a block in `loaders`.
    pub loader_config_name: Option<String>,
    /// Such a block, written in place.
    pub loader: Option<LoaderYaml>,
    /// Older form of `pool-size` of the block, over which it wins.
    pub loader_thread: Option<u32>,
    /// Name of a block in `syncers`.
    pub syncer_config_name: Option<String>,
    /// Such a block, written in place.
    pub syncer: Option<SyncerYaml>,
    /// Older form of `worker-count` of the block, over which it wins.
    pub syncer_thread: Option<u32>,
    /// Name of a block in `validators`.
    pub validator_config_name: Option<String>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(super) struct MetaYaml {
    /// Binlog file of the source, such as `mysql-bin.000001`.
    pub binlog_name: Option<String>,
    /// Byte position in this file. Default: `4`.
    pub binlog_pos: Option<u32>,
    /// GTID set that the target has already. It counts where `enable-gtid` of the source is set, or `binlog-name` is missing.
    pub binlog_gtid: Option<String>,
}
