//! The validator's tables in the target's meta schema. Their rows are written only with the sync unit's
//! checkpoints.
use dm_binlog::{BinlogPosition, Flavor, GtidSet};
use dm_dial::{
    Query as _,
    error_number::{ER_DUP_FIELDNAME, ER_TABLEACCESS_DENIED_ERROR},
};
use dm_proto::{
    error::Scope,
    worker::{RowCounts, RowError, RowErrorKind, RowErrorState, RowVerdict, RowVerdictKind},
};
use dm_schema::{TableName, quote_string};
use dm_target::MetaTable;
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::failure::{Failure, from_mysql};
use mysql_async::{Conn, Row};
use tracing::warn;

use super::{row_key::RowKey, watermark::Watermark};

/// The most errors that a report lists. The table keeps all errors.
const MAX_REPORTED_ERRORS: usize = 200;
const MAX_STORED_ROW_CHARS: usize = 1000;
const ERRORS_PER_PAGE: usize = 200;

/// The progress that an earlier attempt has stored.
#[derive(Debug, Clone)]
pub(super) struct StoredProgress {
    /// The revision of the desired state that started the validation.
    pub revision: u64,
    pub mark: Watermark,
    /// The identity of the server that the position belongs to.
    pub server: String,
    pub processed: RowCounts,
}

/// A summary of the row errors that are stored on the target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct StoredErrors {
    /// The numbers of new, ignored and resolved errors.
    pub counts: [u64; 3],
    pub last_id: u64,
    /// The most recent errors.
    pub rows: Vec<RowError>,
}

/// A stored row error that is new or ignored.
pub(super) struct UnresolvedError {
    pub id: u64,
    pub is_ignored: bool,
    /// The encoded [`RowKey`]. Earlier releases did not store it.
    pub key: Option<Vec<u8>>,
}

/// Reads the validator's tables, and builds the SQL that writes them, for one source.
#[derive(Debug, Clone)]
pub(super) struct ValidationStore {
    progress: String,
    errors: String,
    source: String,
    server: String,
    flavor: Flavor,
    /// Whether the error table has the column `row_key`.
    stores_keys: bool,
}

fn utf8_literal(value: &str) -> String {
    format!("_utf8mb4{}", quote_string(value))
}

fn map_target_error(message: &'static str) -> impl Fn(mysql_async::Error) -> Failure {
    move |error| from_mysql(&error, Scope::Downstream, message)
}

impl ValidationStore {
    pub(super) fn new(context: &SubtaskContext) -> Self {
        let table = |table: MetaTable| {
            let name = table.name(&context.task);
            TableName::new(context.subtask.meta_schema.as_str(), name).quoted()
        };
        Self {
            progress: table(MetaTable::Validation),
            errors: table(MetaTable::ValidationError),
            source: utf8_literal(&context.source_id),
            server: context.identity.unique_id(),
            flavor: context.identity.flavor,
            stores_keys: true,
        }
    }

    /// Creates the tables if they are missing. This needs no fence, because empty tables are harmless.
    pub(super) async fn create_tables(&mut self, conn: &mut Conn) -> Result<(), Failure> {
        const SOURCE_ID_TYPE: &str = "VARCHAR(191) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL";
        const TABLE_OPTIONS: &str = "ENGINE=InnoDB DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin";
        /// Verdicts refer to id ranges, so ids must increase. Without this option, each TiDB server would allocate ids
        /// from its own range. Other servers ignore the comment.
        const RISING_IDS: &str = "/*T![auto_id_cache] AUTO_ID_CACHE=1 */";
        for sql in [
            format!(
                "CREATE TABLE IF NOT EXISTS {} (`source_id` {SOURCE_ID_TYPE}, `revision` BIGINT UNSIGNED NOT NULL, \
                 `server` TEXT NOT NULL, `binlog_name` TEXT NOT NULL, `binlog_pos` BIGINT UNSIGNED NOT NULL, \
                 `gtids` MEDIUMTEXT, `inserted` BIGINT UNSIGNED NOT NULL, `updated` BIGINT UNSIGNED NOT NULL, \
                 `deleted` BIGINT UNSIGNED NOT NULL, PRIMARY KEY (`source_id`)) {TABLE_OPTIONS}",
                self.progress
            ),
            format!(
                "CREATE TABLE IF NOT EXISTS {} (`id` BIGINT UNSIGNED NOT NULL AUTO_INCREMENT, `source_id` {SOURCE_ID_TYPE}, \
                 `row_hash` CHAR(32) NOT NULL, `source_table` TEXT NOT NULL, `target_table` TEXT NOT NULL, \
                 `source_data` MEDIUMTEXT NOT NULL, `target_data` MEDIUMTEXT NOT NULL, `kind` INT NOT NULL, \
                 `state` INT NOT NULL, `found_at_ms` BIGINT UNSIGNED NOT NULL, `row_key` BLOB, PRIMARY KEY (`id`), \
                 UNIQUE KEY `row_of_source` (`source_id`, `row_hash`)) {TABLE_OPTIONS} {RISING_IDS}",
                self.errors
            ),
        ] {
            conn.query_drop(sql).await.map_err(map_target_error(
                "cannot create the validation tables in the target's meta schema",
            ))?;
        }

        self.add_key_column(conn)
            .await
            .map_err(map_target_error("cannot add a column to the validation's error table on the target"))
    }

    /// Adds the column `row_key` to an error table that an earlier release has created. Earlier releases name their
    /// columns in each statement, so they can still use the table.
    async fn add_key_column(&mut self, conn: &mut Conn) -> mysql_async::Result<()> {
        let column: Option<Row> =
            conn.query_first(format!("SHOW COLUMNS FROM {} LIKE 'row_key'", self.errors)).await?;
        if column.is_some() {
            return Ok(());
        }

        match conn.query_drop(format!("ALTER TABLE {} ADD COLUMN `row_key` BLOB", self.errors)).await {
            // The worker of another source has added the column concurrently.
            Err(mysql_async::Error::Server(error)) if error.code == ER_DUP_FIELDNAME => Ok(()),
            Err(mysql_async::Error::Server(error)) if error.code == ER_TABLEACCESS_DENIED_ERROR => {
                warn!(table = %self.errors, "the account lacks ALTER on the table, so validation errors are resolved without a comparison");
                self.stores_keys = false;
                Ok(())
            }
            result => result,
        }
    }

    fn key_expression(&self) -> &'static str {
        if self.stores_keys { "`row_key`" } else { "NULL" }
    }

    /// Returns the first page of the unresolved errors with ids from `first` to `last`, in ascending order.
    pub(super) async fn read_unresolved(
        &self,
        conn: &mut Conn,
        first: u64,
        last: u64,
    ) -> Result<Vec<UnresolvedError>, Failure> {
        let ignored = RowErrorState::RowErrorIgnored as i32;
        let resolved = RowErrorState::RowErrorResolved as i32;
        let sql = format!(
            "SELECT `id`, `state` = {ignored}, {} FROM {} WHERE `source_id` = {} AND `state` <> {resolved} \
             AND `id` BETWEEN {first} AND {last} ORDER BY `id` LIMIT {ERRORS_PER_PAGE}",
            self.key_expression(),
            self.errors,
            self.source
        );

        let rows: Vec<(u64, bool, Option<Vec<u8>>)> = conn
            .query(sql)
            .await
            .map_err(map_target_error("cannot read the validation's row errors from the target"))?;
        Ok(rows.into_iter().map(|(id, is_ignored, key)| UnresolvedError { id, is_ignored, key }).collect())
    }

    /// Returns the SQL that marks these errors as resolved, unless there are none.
    pub(super) fn resolve_sql(&self, ids: &[u64]) -> Option<String> {
        if ids.is_empty() {
            return None;
        }
        let list = ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
        let resolved = RowErrorState::RowErrorResolved as i32;
        Some(format!("UPDATE {} SET `state` = {resolved} WHERE `id` IN ({list})", self.errors))
    }

    /// Returns the progress that an earlier attempt has stored, if any.
    pub(super) async fn read_progress(&self, conn: &mut Conn) -> Result<Option<StoredProgress>, Failure> {
        let sql = format!(
            "SELECT `revision`, `server`, `binlog_name`, `binlog_pos`, `gtids`, `inserted`, `updated`, `deleted` \
             FROM {} WHERE `source_id` = {}",
            self.progress, self.source
        );

        let row: Option<Row> = conn
            .query_first(sql)
            .await
            .map_err(map_target_error("cannot read the validation's progress from the target"))?;
        let Some(row) = row else { return Ok(None) };

        let number = |n: usize| row.get_opt::<u64, _>(n).and_then(Result::ok).unwrap_or_default();
        let word = |n: usize| row.get_opt::<String, _>(n).and_then(Result::ok);
        let gtids = word(4).and_then(|text| GtidSet::parse(self.flavor, &text).ok());
        Ok(Some(StoredProgress {
            revision: number(0),
            server: word(1).unwrap_or_default(),
            mark: Watermark {
                position: BinlogPosition { file: word(2).unwrap_or_default(), pos: number(3) },
                gtids,
            },
            processed: RowCounts { inserted: number(5), updated: number(6), deleted: number(7) },
        }))
    }

    /// Returns the counts of the stored row errors, and the most recent errors.
    pub(super) async fn read_errors(&self, conn: &mut Conn) -> Result<StoredErrors, Failure> {
        let map_error = map_target_error("cannot read the validation's row errors from the target");
        let sql = format!(
            "SELECT `state`, COUNT(*), MAX(`id`) FROM {} WHERE `source_id` = {} GROUP BY `state`",
            self.errors, self.source
        );
        let counted: Vec<(i32, u64, u64)> = conn.query(sql).await.map_err(&map_error)?;
        let mut errors = StoredErrors::default();
        for (state, count, last) in counted {
            let index = match RowErrorState::try_from(state) {
                Ok(RowErrorState::RowErrorIgnored) => 1,
                Ok(RowErrorState::RowErrorResolved) => 2,
                _ => 0,
            };
            errors.counts[index] += count;
            errors.last_id = errors.last_id.max(last);
        }

        let sql = format!(
            "SELECT `id`, `source_table`, `target_table`, `source_data`, `target_data`, `kind`, `state`, `found_at_ms`, \
             {} IS NOT NULL FROM {} WHERE `source_id` = {} ORDER BY `id` DESC LIMIT {MAX_REPORTED_ERRORS}",
            self.key_expression(),
            self.errors,
            self.source
        );
        type Columns = (u64, String, String, String, String, i32, i32, u64, bool);
        let rows: Vec<Columns> = conn.query(sql).await.map_err(&map_error)?;
        let row = |(id, source, target, source_data, target_data, kind, state, found_at_ms, has_key)| {
            RowError { id, source, source_data, target, target_data, kind, state, found_at_ms, has_key }
        };
        errors.rows = rows.into_iter().rev().map(row).collect();
        Ok(errors)
    }

    /// Returns the SQL that records that all changes before `mark` are processed.
    pub(super) fn progress_sql(&self, revision: u64, mark: &Watermark, processed: RowCounts) -> String {
        let gtids = mark.gtids.as_ref().map_or("NULL".to_owned(), |set| utf8_literal(&set.to_string()));
        let values = format!(
            "`revision` = {revision}, `server` = {}, `binlog_name` = {}, `binlog_pos` = {}, `gtids` = {gtids}, \
             `inserted` = {}, `updated` = {}, `deleted` = {}",
            utf8_literal(&self.server),
            utf8_literal(&mark.position.file),
            mark.position.pos,
            processed.inserted,
            processed.updated,
            processed.deleted
        );
        format!(
            "INSERT INTO {} SET `source_id` = {}, {values} ON DUPLICATE KEY UPDATE {values}",
            self.progress, self.source
        )
    }

    /// Returns the SQL that stores a row error. A resolved error of the same row becomes new again, and an
    /// ignored one stays ignored.
    pub(super) fn row_error_sql(&self, hash: u128, key: &RowKey, error: &RowError) -> String {
        let cut = |value: &str| utf8_literal(&value.chars().take(MAX_STORED_ROW_CHARS).collect::<String>());
        let new = RowErrorState::RowErrorNew as i32;
        let resolved = RowErrorState::RowErrorResolved as i32;

        let mut values = format!(
            "`source_data` = {}, `target_data` = {}, `kind` = {}, `found_at_ms` = {}",
            cut(&error.source_data),
            cut(&error.target_data),
            RowErrorKind::try_from(error.kind).unwrap_or_default() as i32,
            error.found_at_ms
        );
        if self.stores_keys {
            let hex: Vec<String> = key.encode().iter().map(|byte| format!("{byte:02x}")).collect();
            values.push_str(&format!(", `row_key` = X'{}'", hex.concat()));
        }

        format!(
            "INSERT INTO {} SET `source_id` = {}, `row_hash` = '{hash:032x}', `source_table` = {}, `target_table` = {}, \
             `state` = {new}, {values} ON DUPLICATE KEY UPDATE `state` = IF(`state` = {resolved}, {new}, `state`), {values}",
            self.errors,
            self.source,
            utf8_literal(&error.source),
            utf8_literal(&error.target)
        )
    }

    /// Returns the SQL that ignores or clears a range of row errors, as the user has requested. Returns `None` for
    /// other verdicts: an error is resolved only after its row has been compared again.
    pub(super) fn verdict_sql(&self, verdict: &RowVerdict) -> Option<String> {
        let which = format!(
            "WHERE `source_id` = {} AND `id` BETWEEN {} AND {}",
            self.source, verdict.first, verdict.last
        );
        let ignored = RowErrorState::RowErrorIgnored as i32;
        match verdict.kind() {
            RowVerdictKind::VerdictNone | RowVerdictKind::VerdictResolve => None,
            RowVerdictKind::VerdictIgnore => {
                Some(format!("UPDATE {} SET `state` = {ignored} {which}", self.errors))
            }
            RowVerdictKind::VerdictClear => Some(format!("DELETE FROM {} {which}", self.errors)),
        }
    }
}
