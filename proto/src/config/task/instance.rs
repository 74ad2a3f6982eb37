//! Resolves an entry of `mysql-instances` and the named blocks that it refers to.

use super::{
    ObjectGroup, OnlineDdlConfig, ShardMode, StartPosition, SubtaskConfig, TaskMode, foreign_key_checks,
    raw::{InstanceYaml, MetaYaml, TaskYaml},
};
use crate::config::diff::DiffConfig;
use crate::{
    config::{
        BlockAllowConfig, Endpoint, ExpressionFilterConfig, FilterConfig, RouteConfig,
        filters::{ExpressionFilterYaml, FilterYaml},
        non_empty,
        rules::{BlockAllowYaml, RouteYaml},
        source::strip_empty_gtid_ranges,
        transform::TransformYaml,
        units::{LoaderYaml, MydumperYaml, SyncerYaml},
        validator::{ValidatorConfig, ValidatorYaml},
    },
    error::{Code, Error},
};
use std::collections::{BTreeMap, BTreeSet};

const SOURCE_ID_MAX_CHARS: usize = 32;

/// The settings that all instances of a task share.
pub(super) struct SharedSettings {
    pub name: String,
    pub mode: TaskMode,
    pub meta_schema: String,
    pub case_sensitive: bool,
    pub target: Endpoint,
    pub session: BTreeMap<String, String>,
    pub timezone: Option<String>,
    pub ignore_checks: BTreeSet<String>,
    pub online_ddl: Option<OnlineDdlConfig>,
    pub diff: DiffConfig,
    pub objects: BTreeSet<ObjectGroup>,
    pub definers: super::DefinerMap,
    pub exclude_objects: Vec<String>,
    pub shard_mode: Option<ShardMode>,
    pub transform: TransformYaml,
}

/// The named blocks of one section, such as `routes`, and the names that instances have referred to.
struct NamedBlocks<T> {
    section: &'static str,
    /// The error code for a reference to an undefined block.
    unknown: Code,
    blocks: BTreeMap<String, T>,
    used: BTreeSet<String>,
}

impl<T: Clone> NamedBlocks<T> {
    fn new(section: &'static str, unknown: Code, blocks: BTreeMap<String, T>) -> Self {
        Self { section, unknown, blocks, used: BTreeSet::new() }
    }

    /// Returns the block `name` and marks it as used. `source` is only used in the error.
    fn get(&mut self, name: &str, source: &str) -> Result<T, Error> {
        let Some(block) = self.blocks.get(name) else {
            let message = format!("source `{source}`: `{name}` is not defined in `{}`", self.section);
            return Err(self.unknown.error(message));
        };
        self.used.insert(name.to_owned());
        Ok(block.clone())
    }

    /// Describes each block that no instance refers to.
    fn unused(&self) -> Vec<String> {
        let names = self.blocks.keys().filter(|name| !self.used.contains(*name));
        names.map(|name| format!("`{name}` in `{}`", self.section)).collect()
    }
}

/// All named blocks of a task.
pub(super) struct Sections {
    routes: NamedBlocks<RouteConfig>,
    filters: NamedBlocks<FilterConfig>,
    expressions: NamedBlocks<ExpressionFilterConfig>,
    lists: NamedBlocks<BlockAllowConfig>,
    mydumpers: NamedBlocks<MydumperYaml>,
    loaders: NamedBlocks<LoaderYaml>,
    syncers: NamedBlocks<SyncerYaml>,
    validators: NamedBlocks<ValidatorConfig>,
}

/// Returns the blocks of a section by name, with the defaults for an empty block.
fn blocks_or_default<T: Default>(section: crate::config::yaml::Section<T>) -> BTreeMap<String, T> {
    section.unwrap_or_default().into_iter().map(|(name, block)| (name, block.unwrap_or_default())).collect()
}

/// Validates the blocks of a section. `validate` receives each block with its name.
fn validate_blocks<Raw, Valid>(
    blocks: BTreeMap<String, Raw>,
    validate: impl Fn(Raw, &str) -> Result<Valid, Error>,
) -> Result<BTreeMap<String, Valid>, Error> {
    let mut valid = BTreeMap::new();
    for (name, block) in blocks {
        let block = validate(block, &name)?;
        valid.insert(name, block);
    }
    Ok(valid)
}

impl Sections {
    /// Collects the named blocks of `task`, and validates its rules and validators.
    pub(super) fn new(task: TaskYaml) -> Result<Self, Error> {
        let mut lists = blocks_or_default::<BlockAllowYaml>(task.block_allow_list);
        if lists.is_empty() {
            lists = blocks_or_default(task.black_white_list);
        }

        let routes = validate_blocks(blocks_or_default(task.routes), RouteYaml::validate)?;
        let filters = validate_blocks(blocks_or_default(task.filters), FilterYaml::validate)?;
        let expressions =
            validate_blocks(blocks_or_default(task.expression_filter), ExpressionFilterYaml::validate)?;
        let lists = validate_blocks(lists, BlockAllowYaml::validate)?;
        let validators = validate_blocks(blocks_or_default(task.validators), ValidatorYaml::validate)?;

        Ok(Self {
            routes: NamedBlocks::new("routes", Code::RouteUnknown, routes),
            filters: NamedBlocks::new("filters", Code::FilterUnknown, filters),
            expressions: NamedBlocks::new("expression-filter", Code::ExpressionFilterUnknown, expressions),
            lists: NamedBlocks::new("block-allow-list", Code::AllowListUnknown, lists),
            mydumpers: NamedBlocks::new(
                "mydumpers",
                Code::MydumperUnknown,
                blocks_or_default(task.mydumpers),
            ),
            loaders: NamedBlocks::new("loaders", Code::LoaderUnknown, blocks_or_default(task.loaders)),
            syncers: NamedBlocks::new("syncers", Code::SyncerUnknown, blocks_or_default(task.syncers)),
            validators: NamedBlocks::new("validators", Code::ValidatorUnknown, validators),
        })
    }

    /// Rejects routes and filters that no instance uses, as DM does, because they were meant to change what
    /// is replicated. Other unused blocks add a warning.
    pub(super) fn reject_unused(&self, warnings: &mut Vec<String>) -> Result<(), Error> {
        let rules = [self.routes.unused(), self.filters.unused(), self.expressions.unused()].concat();
        if !rules.is_empty() {
            let message = format!("no instance uses {}", rules.join(", "));
            return Err(Code::RuleUnused.error(message));
        }

        let units = [
            self.lists.unused(),
            self.mydumpers.unused(),
            self.loaders.unused(),
            self.syncers.unused(),
            self.validators.unused(),
        ];
        warnings.extend(units.concat().into_iter().map(|block| format!("no instance uses {block}")));
        Ok(())
    }
}

/// Validates an entry of `mysql-instances` and resolves its references to build the subtask's configuration.
pub(super) fn resolve_instance(
    instance: InstanceYaml,
    common: &SharedSettings,
    sections: &mut Sections,
    warnings: &mut Vec<String>,
) -> Result<SubtaskConfig, Error> {
    let source = non_empty(instance.source_id)
        .ok_or_else(|| Code::SourceIdMissing.error("mysql-instances: an entry has no `source-id`"))?;
    if source.chars().count() > SOURCE_ID_MAX_CHARS {
        let message =
            format!("mysql-instances: source ID `{source}` is longer than {SOURCE_ID_MAX_CHARS} characters");
        return Err(Code::SourceIdTooLong.error(message));
    }
    if instance.column_mapping_rules.is_some_and(|rules| !rules.is_empty()) {
        let message = format!("source `{source}`: `column-mapping-rules` is not supported");
        return Err(Code::ColumnMappingRemoved.error(message));
    }

    let mut routes = Vec::new();
    for name in unique_rule_names("route-rules", instance.route_rules, &source)? {
        routes.push(sections.routes.get(&name, &source)?);
    }
    let mut filters = Vec::new();
    for name in unique_rule_names("filter-rules", instance.filter_rules, &source)? {
        let filter = sections.filters.get(&name, &source)?;
        warnings.extend(filter.misconfiguration_warning());
        filters.push(filter);
    }
    let mut expressions = Vec::new();
    for name in unique_rule_names("expression-filters", instance.expression_filters, &source)? {
        expressions.push(sections.expressions.get(&name, &source)?);
    }

    let is_from_migrate = [&instance.block_allow_list, &instance.loader_config_name]
        .iter()
        .all(|name| name.as_deref() == Some(super::MIGRATE_BLOCK));
    let may_adapt_readers = is_from_migrate && instance.mydumper_config_name.is_none();
    let is_restored =
        !common.mode.loads() && instance.meta.as_ref().is_some_and(|meta| meta.restored == Some(true));

    let block_allow = match non_empty(instance.block_allow_list).or(non_empty(instance.black_white_list)) {
        Some(name) => {
            let list = sections.lists.get(&name, &source)?;
            BlockAllowConfig { name, ..list }
        }
        None => BlockAllowConfig::default(),
    };
    let validator = match non_empty(instance.validator_config_name) {
        Some(name) => sections.validators.get(&name, &source)?,
        None => ValidatorConfig::default(),
    };

    let mydumper = resolve_unit_block(
        &mut sections.mydumpers,
        instance.mydumper_config_name,
        instance.mydumper,
        Code::MydumperTwice,
        &source,
    )?;
    let loader = resolve_unit_block(
        &mut sections.loaders,
        instance.loader_config_name,
        instance.loader,
        Code::LoaderTwice,
        &source,
    )?;
    let syncer = resolve_unit_block(
        &mut sections.syncers,
        instance.syncer_config_name,
        instance.syncer,
        Code::SyncerTwice,
        &source,
    )?;

    let legacy_keys = [
        ("mydumper-thread", instance.mydumper_thread, "threads", "mydumpers"),
        ("loader-thread", instance.loader_thread, "pool-size", "loaders"),
        ("syncer-thread", instance.syncer_thread, "worker-count", "syncers"),
    ];
    // DM's `config export` writes all of these keys with the value 0.
    for (key, count, newer, section) in legacy_keys {
        if count.is_some_and(|count| count > 0) {
            warnings.push(format!("`{key}` is a legacy form of `{newer}` in `{section}` and overrides it"));
        }
    }

    let syncer = syncer.validate(instance.syncer_thread.unwrap_or(0), warnings)?;
    if foreign_key_checks(&common.session) && (syncer.compact || syncer.multiple_rows) {
        let message = format!(
            "source `{source}`: `compact` and `multiple-rows` cannot be combined with `foreign_key_checks` in \
         the target's `session`"
        );
        return Err(Code::ForeignKeyChecksConflict.error(message));
    }

    let mydumper = mydumper.validate(instance.mydumper_thread.unwrap_or(0), warnings)?;
    // A stored file has its defaults filled in, so only another value shows that the user has chosen one.
    let adapts_readers = may_adapt_readers && mydumper.threads == 4 && common.diff.connections == 4;

    Ok(SubtaskConfig {
        task: common.name.clone(),
        task_mode: common.mode,
        meta_schema: common.meta_schema.clone(),
        case_sensitive: common.case_sensitive,
        target: common.target.clone(),
        session: common.session.clone(),
        timezone: common.timezone.clone(),
        block_allow,
        online_ddl: common.online_ddl.clone(),
        shard_mode: common.shard_mode,
        routes,
        filters,
        expressions,
        transform: common.transform.for_source(&source, common.case_sensitive)?,
        ignore_checks: common.ignore_checks.clone(),
        start: start_position(instance.meta, common, &source, warnings)?,
        mydumper,
        loader: loader.validate(
            instance.loader_thread.unwrap_or(0),
            common.mode == TaskMode::Dump || common.mode.reads_files(),
            warnings,
        )?,
        syncer,
        validator,
        diff: common.diff.clone(),
        objects: common.objects.clone(),
        definers: common.definers.clone(),
        exclude_objects: common.exclude_objects.clone(),
        is_from_migrate,
        adapts_readers,
        is_restored,
        source_id: source,
    })
}

/// Returns the named block, the inline block or the defaults. Fails with `conflict` if both `name` and
/// `inline` are set.
fn resolve_unit_block<T: Clone + Default>(
    named: &mut NamedBlocks<T>,
    name: Option<String>,
    inline: Option<T>,
    conflict: Code,
    source: &str,
) -> Result<T, Error> {
    match (non_empty(name), inline) {
        (Some(_), Some(_)) => {
            let unit = named.section.trim_end_matches('s');
            Err(conflict.error(format!("source `{source}`: `{unit}-config-name` and `{unit}` are both set")))
        }
        (Some(name), None) => named.get(&name, source),
        (None, inline) => Ok(inline.unwrap_or_default()),
    }
}

/// Returns the rule names listed under `key`, and fails if one is repeated.
fn unique_rule_names(key: &str, names: Option<Vec<String>>, source: &str) -> Result<Vec<String>, Error> {
    let names = names.unwrap_or_default();
    let mut seen = BTreeSet::new();
    match names.iter().find(|name| !seen.insert(name.as_str())) {
        Some(name) => {
            Err(Code::RuleRepeated.error(format!("source `{source}`: `{name}` is listed twice in `{key}`")))
        }
        None => Ok(names),
    }
}

/// Converts `meta` to a start position. Returns `None` if `meta` is absent or the task mode ignores it. An
/// empty `meta` is checked when the task starts, because it is valid with `--start-time`.
fn start_position(
    meta: Option<MetaYaml>,
    common: &SharedSettings,
    source: &str,
    warnings: &mut Vec<String>,
) -> Result<Option<StartPosition>, Error> {
    let Some(meta) = meta else { return Ok(None) };
    if common.mode.loads() {
        warnings
            .push(format!("source `{source}`: `meta` has no effect in task-mode `{}`", common.mode.as_str()));
        return Ok(None);
    }

    let file = non_empty(meta.binlog_name);
    let gtid = non_empty(meta.binlog_gtid).map(|set| strip_empty_gtid_ranges(&set));
    let pos = u64::from(meta.binlog_pos.unwrap_or(0)).max(4);
    Ok(Some(StartPosition { file, pos, gtid }))
}
