//! Finds settings of a task file that DM's JSON has no fields for. Each structure is destructured completely, so that a new setting has to be
//! considered here.
use dm_proto::{
    config::{
        BlockAllowConfig, Endpoint, FilterAction, FilterConfig, LoaderConfig, MydumperConfig,
        OnlineDdlConfig, RouteConfig, SubtaskConfig, SyncerConfig, TaskConfig, ValidatorConfig,
        without_secrets,
    },
    error::Error,
};

use super::{task_file::task_file, task_json::task_json};

/// Returns the names of the settings that would be lost by converting the task to JSON.
pub(crate) fn unsupported_settings(config: &TaskConfig) -> Result<Vec<&'static str>, Error> {
    let back = TaskConfig::parse(&without_secrets(&task_file(&task_json(config))?)?)?;
    let mut names = Vec::new();
    for (subtask, back) in config.subtasks.iter().zip(&back.subtasks) {
        names.extend(unsupported_rules(subtask));
        names.extend(lost_settings(subtask, back));
    }

    let mut seen = std::collections::BTreeSet::new();
    names.retain(|name| seen.insert(*name));
    Ok(names)
}

/// Returns the names whose flag is true.
fn flagged_names<const N: usize>(found: [(&'static str, bool); N]) -> impl Iterator<Item = &'static str> {
    found.into_iter().filter(|(_, is)| *is).map(|(name, _)| name)
}

/// Returns the list, route and filter settings of a source that JSON cannot express. Does not cover
/// `expression-filter`.
pub(super) fn unsupported_rules(subtask: &SubtaskConfig) -> Vec<&'static str> {
    let BlockAllowConfig { name: _, do_dbs, ignore_dbs, do_tables, ignore_tables } = &subtask.block_allow;
    let has_listed_schemas = do_tables.iter().all(|t| do_dbs.is_empty() || do_dbs.contains(&t.schema));

    let mut extracts = false;
    let mut unlisted = !has_listed_schemas;
    let mut has_other_action = false;
    for RouteConfig { name: _, schema_pattern, table_pattern, target_schema: _, target_table, extract } in
        &subtask.routes
    {
        extracts |= !extract.is_empty();
        // The conversion would turn this schema route into a table route.
        unlisted |= table_pattern.is_none() && target_table.is_some();
        unlisted |= !is_listed(subtask, schema_pattern, table_pattern.as_deref());
    }
    for FilterConfig { name: _, schema_pattern, table_pattern, events: _, sql_patterns: _, action } in
        &subtask.filters
    {
        has_other_action |= *action != FilterAction::Ignore;
        unlisted |= !is_listed(subtask, schema_pattern, table_pattern.as_deref());
    }

    let found = [
        ("ignore-dbs, ignore-tables", !ignore_dbs.is_empty() || !ignore_tables.is_empty()),
        ("extract-table, extract-schema, extract-source", extracts),
        ("filters with an action other than Ignore", has_other_action),
        ("routes or filters for tables that have no entry in the block-allow-list", unlisted),
    ];
    flagged_names(found).collect()
}

/// Returns true if the block-allow list has an entry for exactly this pattern, or does not restrict it.
fn is_listed(subtask: &SubtaskConfig, schema: &str, table: Option<&str>) -> bool {
    let list = &subtask.block_allow;
    let schemas = list.do_dbs.is_empty() || list.do_dbs.iter().any(|s| s == schema);
    (list.do_tables.is_empty() && schemas)
        || list.do_tables.iter().any(|e| e.schema == schema && e.table == table.unwrap_or("*"))
}

/// Returns the settings other than rules that differ between `subtask` and `back`, the result of converting
/// it to JSON and back.
fn lost_settings(subtask: &SubtaskConfig, back: &SubtaskConfig) -> Vec<&'static str> {
    let SubtaskConfig {
        task: _,
        task_mode,
        source_id: _,
        meta_schema,
        case_sensitive,
        target,
        session,
        timezone,
        block_allow: _,
        online_ddl,
        shard_mode,
        routes: _,
        filters: _,
        expressions,
        transform,
        ignore_checks,
        start,
        mydumper,
        loader,
        syncer,
        validator,
        diff,
        objects,
        definers,
        exclude_objects,
        is_from_migrate: _,
        adapts_readers: _,
        is_restored,
    } = subtask;

    // Secrets are never shown.
    let Endpoint { host, port, user, password: _, tls: _, allows_cleartext, compress, credential } = target;
    let common = [
        ("task-mode", *task_mode != back.task_mode),
        ("meta-schema", *meta_schema != back.meta_schema),
        ("case-sensitive", *case_sensitive != back.case_sensitive),
        (
            "target-database",
            (host, port, user, credential)
                != (&back.target.host, &back.target.port, &back.target.user, &back.target.credential),
        ),
        ("enable-cleartext-plugin", *allows_cleartext != back.target.allows_cleartext),
        ("compress", *compress != back.target.compress),
        ("session", *session != back.session),
        ("timezone", *timezone != back.timezone),
        ("shard-mode", *shard_mode != back.shard_mode),
        ("expression-filter", *expressions != back.expressions),
        ("transform", *transform != back.transform),
        ("ignore-checking-items", *ignore_checks != back.ignore_checks),
        ("meta", *start != back.start),
        ("diff", *diff != back.diff),
        ("objects", *objects != back.objects),
        ("definers", *definers != back.definers),
        ("exclude-objects", *exclude_objects != back.exclude_objects),
        ("restored", *is_restored),
    ];
    let mut names: Vec<_> = flagged_names(common).collect();
    if let (Some(OnlineDdlConfig { shadow, trash }), Some(back)) = (online_ddl, &back.online_ddl) {
        let found =
            [("shadow-table-rules", *shadow != back.shadow), ("trash-table-rules", *trash != back.trash)];
        names.extend(flagged_names(found));
    }

    let MydumperConfig { threads, rows, statement_size_bytes, file_bytes, consistency, condition, tables } =
        mydumper;
    names.extend(flagged_names([
        ("different `threads` per source", *threads != back.mydumper.threads),
        ("rows", *rows != back.mydumper.rows),
        ("--consistency", *consistency != back.mydumper.consistency),
        ("statement-size", *statement_size_bytes != back.mydumper.statement_size_bytes),
        ("chunk-filesize", *file_bytes != back.mydumper.file_bytes),
        ("where", *condition != back.mydumper.condition),
        ("tables in `extra-args`", *tables != back.mydumper.tables),
    ]));

    let LoaderConfig {
        pool_size,
        on_duplicate,
        max_rows_per_second,
        max_bytes_per_second,
        max_target_latency,
        max_history_length,
        max_source_threads_running,
        max_replica_lag,
        target_replicas,
        no_target_binlog,
        dir,
        requests_physical_import: _,
    } = loader;
    let other = &back.loader;
    names.extend(flagged_names([
        ("different `pool-size` per source", *pool_size != other.pool_size),
        ("different `on-duplicate-logical` per source", *on_duplicate != other.on_duplicate),
        ("max-rows-per-second", *max_rows_per_second != other.max_rows_per_second),
        ("max-bytes-per-second", *max_bytes_per_second != other.max_bytes_per_second),
        ("max-target-latency", *max_target_latency != other.max_target_latency),
        ("max-history-length", *max_history_length != other.max_history_length),
        ("max-source-threads-running", *max_source_threads_running != other.max_source_threads_running),
        ("max-replica-lag", *max_replica_lag != other.max_replica_lag),
        ("target-replicas", *target_replicas != other.target_replicas),
        ("no-target-binlog", *no_target_binlog != other.no_target_binlog),
        ("different `dir` per source", *dir != other.dir),
    ]));

    let SyncerConfig {
        worker_count,
        batch,
        queue_size: _,
        checkpoint_flush_interval: _,
        compact,
        multiple_rows,
        safe_mode,
        strict,
    } = syncer;
    let other = &back.syncer;
    names.extend(flagged_names([
        ("different `worker-count` per source", *worker_count != other.worker_count),
        ("different `batch` per source", *batch != other.batch),
        ("compact", *compact != other.compact),
        ("multiple-rows", *multiple_rows != other.multiple_rows),
        ("different `safe-mode` per source", *safe_mode != other.safe_mode),
        ("strict", *strict != other.strict),
    ]));

    // JSON has no validator settings at all.
    names.extend(flagged_names([("validators", *validator != ValidatorConfig::default())]));
    names
}
