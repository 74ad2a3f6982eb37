//! The raw task file. The doc comments of its fields appear in the configuration reference.

use super::checks::CHECK_ITEMS;
use crate::config::diff::DiffYaml;
use crate::config::endpoint::DatabaseYaml;
use crate::config::filters::{ExpressionFilterYaml, FilterYaml};
use crate::config::rules::{BlockAllowYaml, RouteYaml};
use crate::config::transform::TransformYaml;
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
    /// `all` copies the tables, then replicates the binlog. `full` only copies. `incremental` only replicates
    /// the binlog, starting from `meta`. `dump` writes the tables to files on the worker. `load` loads dump
    /// files. `load&sync` loads dump files, then replicates the binlog. Required.
    pub task_mode: Option<String>,
    /// Merge the DDL statements of tables that are routed to the same target table. `pessimistic` and
    /// `optimistic` merge in the same way, and differ in what `dmctl shard-ddl-lock unlock` does. Default:
    /// DDL statements are not merged.
    pub shard_mode: Option<String>,
    /// Legacy form of `shard-mode: pessimistic`.
    pub is_sharding: Option<bool>,
    /// With `shard-mode: optimistic`, stop the task at a DDL statement that cannot be merged immediately.
    /// Default: `false`.
    pub strict_optimistic_shard_mode: Option<bool>,
    /// Pre-checks whose failures are reported as warnings only. `all` means every check except `added_tables`, `text_cascades` and
    /// `transform`.
    #[schemars(extend("x-values" = CHECK_ITEMS[..]))]
    pub ignore_checking_items: Option<Vec<String>>,
    /// Database on the target that stores the task's checkpoint. Default: `dm_meta`.
    pub meta_schema: Option<String>,
    /// No effect: replication lag is measured without a heartbeat table.
    pub enable_heartbeat: Option<bool>,
    /// No effect: replication lag is measured without a heartbeat table.
    pub heartbeat_update_interval: Option<i64>,
    /// No effect: replication lag is measured without a heartbeat table.
    pub heartbeat_report_interval: Option<i64>,
    /// Time zone for `DEFAULT CURRENT_TIMESTAMP` in target-only columns and for `NOW()` in expression
    /// filters. A DDL statement also uses it if it matches the zone in which the statement ran on the source.
    /// TIMESTAMP values are always transferred in UTC. Default: the target's time zone (the source's for
    /// expression filters).
    pub timezone: Option<String>,
    /// Match names in rules case-sensitively. Default: `false`.
    pub case_sensitive: Option<bool>,
    /// `loose` or `strict`. Both behave the same: a table without an explicit collation gets the source's
    /// default. Default: `loose`.
    #[serde(rename = "collation_compatible")]
    pub collation_compatible: Option<String>,
    /// The database server to which the task writes. Required.
    pub target_database: Option<DatabaseYaml>,
    /// The sources of the task, one entry for each. Required.
    pub mysql_instances: Option<Vec<Option<InstanceYaml>>>,
    /// What to migrate in addition to tables, or `all`. Views, routines and accounts are created after the load.
    /// Triggers and events take effect only with `dmctl cutover`. Default: only tables are migrated.
    #[schemars(extend("x-values" = super::ObjectGroup::ALL.map(super::ObjectGroup::as_str)))]
    #[serde(default, deserialize_with = "super::objects::deserialize_objects")]
    pub objects: Option<Vec<String>>,
    /// Replaces the definers of views and stored programs, as in `{"root@localhost": "admin@%"}`. Default: definers are kept.
    pub definers: Option<BTreeMap<String, String>>,
    /// The views and stored programs that `objects` does not include, each as `DATABASE.NAME` on the source.
    pub exclude_objects: Option<Vec<String>>,
    /// Rules by which the target's tables differ from the source's: character set, types, columns and rows.
    pub transform: Option<TransformYaml>,
    /// Recognise schema changes made with gh-ost and pt-online-schema-change: skip the tools' own tables, and
    /// alter the original table on the target. Always on with `transform`. Default: `true`.
    pub online_ddl: Option<bool>,
    /// Regular expressions for the shadow tables that replace an altered table. The single capture group
    /// matches the name of the original table. Default: `^_(.+)_(?:new|gho)$`.
    pub shadow_table_rules: Option<Vec<String>>,
    /// Regular expressions for the tools' other tables, in the format of `shadow-table-rules`. Default:
    /// `^_(.+)_(?:ghc|del|old)$`.
    pub trash_table_rules: Option<Vec<String>>,
    /// Legacy form of `online-ddl: true`: `gh-ost` or `pt`.
    pub online_ddl_scheme: Option<String>,
    /// Named routes, which rename tables on the target. An instance selects them with `route-rules`.
    pub routes: Section<RouteYaml>,
    /// Named binlog event filters, which skip events. An instance selects them with `filter-rules`.
    pub filters: Section<FilterYaml>,
    /// Named expression filters, which skip rows. An instance selects them with `expression-filters`.
    pub expression_filter: Section<ExpressionFilterYaml>,
    /// Named lists of the tables to replicate. An instance selects one with `block-allow-list`.
    pub block_allow_list: Section<BlockAllowYaml>,
    /// Legacy name of `block-allow-list`.
    pub black_white_list: Section<BlockAllowYaml>,
    /// Refused: use `extract-table`, `extract-schema` and `extract-source` of a route.
    #[schemars(with = "Option<BTreeMap<String, String>>")]
    pub column_mappings: Section<serde::de::IgnoredAny>,
    /// Named settings for reading the source's tables.
    pub mydumpers: Section<MydumperYaml>,
    /// Named settings for writing the copied rows.
    pub loaders: Section<LoaderYaml>,
    /// Named settings for replicating the binlog.
    pub syncers: Section<SyncerYaml>,
    /// Named settings for comparing changed rows between source and target.
    pub validators: Section<ValidatorYaml>,
    /// Settings for comparing all rows between source and target, on request or automatically.
    pub diff: Option<DiffYaml>,
    /// No effect: only `task-mode: dump` writes dump files, and they are always kept.
    pub clean_dump_file: Option<bool>,
    /// No effect: the binlog records the `sql_mode` of each statement.
    pub ansi_quotes: Option<bool>,
    /// No effect: use `dmctl start-task --remove-meta`.
    pub remove_meta: Option<bool>,
    /// DM's experimental settings.
    pub experimental: Option<ExperimentalYaml>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(super) struct ExperimentalYaml {
    /// No effect: the checkpoint is committed together with the rows.
    pub async_checkpoint_flush: Option<bool>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(super) struct InstanceYaml {
    /// The `source-id` from the source file. Required.
    pub source_id: Option<String>,
    /// Start position for `task-mode: incremental`. Default: the source's binlog position when the task
    /// starts.
    pub meta: Option<MetaYaml>,
    /// Names of binlog event filters. The first filter that skips an event or stops the task takes effect.
    pub filter_rules: Option<Vec<String>>,
    /// Names of routes.
    pub route_rules: Option<Vec<String>>,
    /// Names of expression filters.
    pub expression_filters: Option<Vec<String>>,
    /// Refused: use `extract-table`, `extract-schema` and `extract-source` of a route.
    pub column_mapping_rules: Option<Vec<String>>,
    /// Name of the list that selects the tables to replicate. Default: all tables outside the system
    /// databases.
    pub block_allow_list: Option<String>,
    /// Legacy name of `block-allow-list`.
    pub black_white_list: Option<String>,
    /// Name of a block in `mydumpers`.
    pub mydumper_config_name: Option<String>,
    /// Inline alternative to `mydumper-config-name`.
    pub mydumper: Option<MydumperYaml>,
    /// Legacy form of the mydumper's `threads`, which it overrides.
    pub mydumper_thread: Option<u32>,
    /// Name of a block in `loaders`.
    pub loader_config_name: Option<String>,
    /// Inline alternative to `loader-config-name`.
    pub loader: Option<LoaderYaml>,
    /// Legacy form of the loader's `pool-size`, which it overrides.
    pub loader_thread: Option<u32>,
    /// Name of a block in `syncers`.
    pub syncer_config_name: Option<String>,
    /// Inline alternative to `syncer-config-name`.
    pub syncer: Option<SyncerYaml>,
    /// Legacy form of the syncer's `worker-count`, which it overrides.
    pub syncer_thread: Option<u32>,
    /// Name of a block in `validators`.
    pub validator_config_name: Option<String>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(super) struct MetaYaml {
    /// Binlog file of the source, such as `mysql-bin.000001`.
    pub binlog_name: Option<String>,
    /// Byte offset in the binlog file. Default: `4`.
    pub binlog_pos: Option<u32>,
    /// GTID set that is already applied on the target. Used if the source has `enable-gtid`, or if
    /// `binlog-name` is not set.
    pub binlog_gtid: Option<String>,
    /// The target was restored from a backup of this position. Its tables then supply the first definitions, and a
    /// cutover needs a diff of each. Default: `false`.
    pub restored: Option<bool>,
}
