//! Creates the meta tables in stage CREATING, and verifies them afterwards.

use dm_dial::error_number::{ER_PARSE_ERROR, ER_TABLE_WITHOUT_PK};
use dm_failpoints::{Failpoint, hold};

use crate::{
    damage::clear_damage,
    error::{ConnectionRole, TargetError},
    link::Link,
    literal::{quote_identifier, text_literal},
    meta_rows::{self, RowLock},
    meta_table::MetaTable,
    names::{CONTROL_LANE, MetaNames},
    results::ResultSets,
    spec::{MAIN_STREAM, TargetSpec},
};

/// The attributes of text columns in keys. Such a column must fit into 767 bytes, the limit of MySQL 5.6 and
/// of the COMPACT row format.
pub(crate) const KEY_COLUMN_OPTIONS: &str = "CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL";
pub(crate) const TABLE_OPTIONS: &str = "ENGINE=InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin";
/// The comment of the lane table. A table without it comes from a release that did not check for triggers, events and
/// lost cascades, and an upgrade must not stop such a task. Earlier releases ignore the comment.
pub const GUARDED_TASK_COMMENT: &str = "raft-dm guards=1";
/// The second part of the lane table's comment. A task whose table lacks it must not start to verify its tables in the
/// background because of an upgrade.
pub const VERIFYING_TASK_COMMENT: &str = "verifies=1";

/// Creates the meta schema, its tables and an unowned control row (epoch 0) if they are missing. Requires
/// `may_create` and is idempotent. Returns whether the main stream has already started. For a task that has
/// run before, it also deletes the description that [`crate::record_damage`] stored.
///
/// Rows of another cluster are an error, unless `adopt` or `adopt_from` allows claiming them. Only this
/// function adopts rows, and a takeover never does. The other cluster can therefore adopt the rows back later, but two
/// clusters never keep taking them from each other.
pub async fn create_meta(spec: &TargetSpec) -> Result<bool, TargetError> {
    if !spec.may_create {
        return Err(TargetError::Misuse {
            message: "the meta tables may only be created in stage CREATING".to_owned(),
        });
    }

    let names = MetaNames::new(spec);
    let schema = format!(
        "SELECT 1 FROM information_schema.schemata WHERE schema_name = {}",
        text_literal(&spec.meta_schema)
    );
    let (link, mut schemas) = Link::open_with_queries(spec, ConnectionRole::Meta, &[schema]).await?;
    let mut link = link.tolerating_errors();

    let mut statements = Vec::new();
    // Check first, so that an existing schema needs no CREATE privilege.
    if schemas.first::<u8>()?.is_none() {
        statements.push(format!("CREATE DATABASE IF NOT EXISTS {}", names.schema));
    }
    let [lane, others @ ..] = meta_tables_sql(&names);
    statements.push(lane);
    statements.push(format!(
        "INSERT IGNORE INTO {} (`source_id`, `stream`, `lane`, `cluster_id`, `epoch`, `attempt`, `seq`, `generation`, \
         `low`, `done`) VALUES ({}, {MAIN_STREAM}, {CONTROL_LANE}, {}, 0, 0, 0, 0, '', '')",
        names.lane,
        text_literal(&spec.source_id),
        text_literal(&spec.cluster_id),
    ));
    // Create these tables after the INSERT, because DDL flushes the server's log even if commits do not. The
    // leader is about to commit stage CREATED, after which a lost row would stop the task.
    statements.extend(others);

    hold(Failpoint::BeforeMeta);
    link.execute(statements.join(";").as_bytes(), spec.limits.statement).await?;

    // DM's table comes last, so that the other queries return results even if it is rejected.
    let mut queries = engine_queries(spec).to_vec();
    queries.push(dm_checkpoint_table_sql(spec, &names));
    let mut results = link.query_each(&queries, spec.limits.statement).await?;
    match results.pop() {
        // The target has `sql_require_primary_key`, or is MySQL 5.6 without JSON. DM could not store its
        // checkpoint here either, so the missing table is only worth a warning.
        Some(Err(TargetError::Sql { code: ER_PARSE_ERROR | ER_TABLE_WITHOUT_PK, message, .. })) => {
            tracing::warn!(source = %spec.source_id, task = %spec.task, error = %message, "cannot create DM's checkpoint table on the target");
        }
        Some(Err(error)) => return Err(error),
        _ => {}
    }
    check_engines(spec, &mut ResultSets::new(results.into_iter().collect::<Result<_, _>>()?))?;

    let source = text_literal(&spec.source_id);
    let mut last_request = Vec::new();
    if spec.adopt || spec.adopt_from.is_some() {
        let only_from = match &spec.adopt_from {
            Some(cluster) if !spec.adopt => format!(" AND `cluster_id` = {}", text_literal(cluster)),
            _ => String::new(),
        };
        last_request.push(format!(
            "UPDATE {} SET `cluster_id` = {} WHERE `source_id` = {source}{only_from}",
            names.lane,
            text_literal(&spec.cluster_id),
        ));
    }
    last_request.push(meta_rows::control_query(spec, &names, RowLock::None));
    let results = link.query_many(&last_request, spec.limits.statement).await?;
    let found = meta_rows::parse_lane_rows(&mut results.skip(last_request.len() - 1))?;
    link.close().await;
    hold(Failpoint::AfterMeta);

    let control = meta_rows::find_control_row(&found)?;
    spec.check_owner(&control.cluster_id)?;
    if control.epoch > 0 {
        // The user has started an existing task again. That confirms a repair, so the damage record is deleted.
        clear_damage(spec).await?;
    }
    Ok(control.generation > 0)
}

/// Returns the id of the other cluster that owns this task and source on the target, if any. Writes nothing.
pub async fn foreign_owner(spec: &TargetSpec) -> Result<Option<String>, TargetError> {
    let names = MetaNames::new(spec);
    let [lane, ..] = engine_queries(spec);
    let (mut link, mut engines) = Link::open_with_queries(spec, ConnectionRole::Meta, &[lane]).await?;
    let rows = match engines.first::<Option<String>>()? {
        Some(_) => meta_rows::read_lane_rows(&mut link, spec, &names, RowLock::None).await?,
        None => Vec::new(),
    };
    link.close().await;

    let control = rows.into_iter().find(meta_rows::LaneRow::is_control).map(|row| row.cluster_id);
    Ok(control.filter(|cluster| spec.check_owner(cluster).is_err()))
}

/// Returns DM's own CREATE TABLE statement for its checkpoint table.
fn dm_checkpoint_table_sql(spec: &TargetSpec, names: &MetaNames) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {}.{} (id VARCHAR(32) NOT NULL, cp_schema VARCHAR(128) NOT NULL, \
         cp_table VARCHAR(128) NOT NULL, binlog_name VARCHAR(128), binlog_pos INT UNSIGNED, binlog_gtid TEXT, \
         exit_safe_binlog_name VARCHAR(128) DEFAULT '', exit_safe_binlog_pos INT UNSIGNED DEFAULT 0, \
         exit_safe_binlog_gtid TEXT, table_info JSON NOT NULL, is_global BOOLEAN, \
         create_time timestamp NOT NULL DEFAULT CURRENT_TIMESTAMP, \
         update_time timestamp NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP, \
         UNIQUE KEY uk_id_schema_table (id, cp_schema, cp_table)) ENGINE=InnoDB",
        names.schema,
        quote_identifier(&MetaTable::SyncerCheckpoint.name(&spec.task))
    )
}

/// Returns the CREATE TABLE statements of all meta tables, starting with the lane table.
fn meta_tables_sql(names: &MetaNames) -> [String; 5] {
    [
        format!(
            "CREATE TABLE IF NOT EXISTS {} (`source_id` VARCHAR(191) {KEY_COLUMN_OPTIONS}, `stream` INT UNSIGNED NOT NULL, \
             `lane` INT NOT NULL, `cluster_id` VARCHAR(191) {KEY_COLUMN_OPTIONS}, `epoch` BIGINT UNSIGNED NOT NULL, \
             `attempt` BIGINT UNSIGNED NOT NULL, `seq` BIGINT UNSIGNED NOT NULL, `generation` BIGINT UNSIGNED NOT NULL, \
             `low` MEDIUMTEXT NOT NULL, `done` MEDIUMTEXT NOT NULL, PRIMARY KEY (`source_id`, `stream`, `lane`)) {TABLE_OPTIONS} \
             COMMENT '{GUARDED_TASK_COMMENT} {VERIFYING_TASK_COMMENT}'",
            names.lane
        ),
        format!(
            "CREATE TABLE IF NOT EXISTS {} (`source_id` VARCHAR(191) {KEY_COLUMN_OPTIONS}, `stream` INT UNSIGNED NOT NULL, \
             `generation` BIGINT UNSIGNED NOT NULL, `executed` MEDIUMTEXT NOT NULL, `source_identity` TEXT NOT NULL, \
             `position_proof` TEXT NOT NULL, `table_schemas` LONGBLOB NOT NULL, `windows` MEDIUMTEXT NOT NULL, \
             PRIMARY KEY (`source_id`, `stream`)) {TABLE_OPTIONS}",
            names.checkpoint
        ),
        format!(
            "CREATE TABLE IF NOT EXISTS {} (`source_id` VARCHAR(191) {KEY_COLUMN_OPTIONS}, `stream` INT UNSIGNED NOT NULL, \
             `txn` VARBINARY(700) NOT NULL, `ordinal` INT UNSIGNED NOT NULL, `last` TINYINT NOT NULL, \
             `hash` BIGINT UNSIGNED NOT NULL, `class` VARCHAR(16) NOT NULL, `state` VARCHAR(16) NOT NULL, \
             `sql_text` LONGBLOB NOT NULL, `session` MEDIUMTEXT NOT NULL, `definitions` LONGTEXT NOT NULL, \
             PRIMARY KEY (`source_id`, `stream`, `txn`, `ordinal`)) {TABLE_OPTIONS}",
            names.ddl
        ),
        format!(
            "CREATE TABLE IF NOT EXISTS {} (`source_id` VARCHAR(191) {KEY_COLUMN_OPTIONS}, `chunk` BIGINT NOT NULL, \
             `schema_name` VARCHAR(191) {KEY_COLUMN_OPTIONS}, `table_name` VARCHAR(191) {KEY_COLUMN_OPTIONS}, `bounds` LONGBLOB NOT NULL, \
             `pieces` INT UNSIGNED NOT NULL, `row_count` BIGINT UNSIGNED NOT NULL, `state` VARCHAR(16) NOT NULL, \
             PRIMARY KEY (`source_id`, `chunk`)) {TABLE_OPTIONS}",
            names.load
        ),
        definition_table_sql(names),
    ]
}

fn definition_table_sql(names: &MetaNames) -> String {
    format!(
        "CREATE TABLE IF NOT EXISTS {} (`source_id` VARCHAR(191) {KEY_COLUMN_OPTIONS}, `schema_name` VARCHAR(64) {KEY_COLUMN_OPTIONS}, \
         `table_name` VARCHAR(64) {KEY_COLUMN_OPTIONS}, `definition` LONGBLOB NOT NULL, \
         PRIMARY KEY (`source_id`, `schema_name`, `table_name`)) {TABLE_OPTIONS}",
        names.definition
    )
}

/// Creates the definition table, which tasks from older versions lack.
pub(crate) async fn create_definition_table(
    link: &mut Link,
    spec: &TargetSpec,
    names: &MetaNames,
) -> Result<(), TargetError> {
    link.execute(definition_table_sql(names).as_bytes(), spec.limits.statement).await?;

    let mut engines = link.query_many(&engine_queries(spec), spec.limits.statement).await?;
    let has_definition_table = check_engines(spec, &mut engines)?;
    if !has_definition_table {
        return Err(TargetError::MetaMissing { what: format!("table {}", names.definition) });
    }
    Ok(())
}

/// Returns a query for the storage engine of each meta table. A missing table yields no row.
pub(crate) fn engine_queries(spec: &TargetSpec) -> [String; 5] {
    MetaNames::unquoted(spec).map(|table| {
        format!(
            "SELECT engine FROM information_schema.tables WHERE table_schema = {} AND table_name = {}",
            text_literal(&spec.meta_schema),
            text_literal(&table)
        )
    })
}

/// Fails if the account may not read a required meta table. `information_schema` hides such a table as if it were
/// missing, and the advice for a missing one would destroy the progress.
pub(crate) async fn check_meta_privileges(
    link: &mut Link,
    spec: &TargetSpec,
    names: &MetaNames,
) -> Result<(), TargetError> {
    let [required @ .., _] = MetaNames::unquoted(spec);
    let reads =
        required.map(|table| format!("SELECT 1 FROM {}.{} LIMIT 0", names.schema, quote_identifier(&table)));
    match link.query_many(&reads, spec.limits.statement).await.map_err(meta_rows::map_missing_table) {
        Ok(_) | Err(TargetError::MetaMissing { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Checks from the results of [`engine_queries`] that the required meta tables exist and that all use InnoDB.
/// Returns whether the definition table exists.
pub(crate) fn check_engines(spec: &TargetSpec, engines: &mut ResultSets) -> Result<bool, TargetError> {
    let mut exists = |table: &str| match engines.first::<Option<String>>()? {
        Some(Some(engine)) if engine.eq_ignore_ascii_case("InnoDB") => Ok(true),
        Some(engine) => Err(TargetError::FenceNotHeld {
            what: format!(
                "meta table {table} has engine {}, but must use InnoDB",
                engine.as_deref().unwrap_or("NULL")
            ),
        }),
        None => Ok(false),
    };

    let [required @ .., definitions] = MetaNames::unquoted(spec);
    for table in required {
        if !exists(&table)? {
            return Err(TargetError::MetaMissing { what: format!("table {}.{table}", spec.meta_schema) });
        }
    }
    exists(&definitions)
}
