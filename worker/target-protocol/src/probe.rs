//! Detects a target's [`Profile`] by testing its behaviour. Only scratch rows of the lane table are written,
//! and none remains.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use dm_dial::{
    Product, ServerIdentity,
    error_number::{GUARD_FAILED, TIDB_ENTRY_TOO_LARGE},
};
use mysql_async::{Row, prelude::FromRow};

use crate::{
    error::{Recovery, TargetError},
    link::Link,
    literal::{quote_identifier, text_literal},
    meta_table::MetaTable,
    profile::{DdlTracking, Feature, Guard, Profile},
    results::convert_rows,
    spec::TargetAddress,
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// A little more than the 6 MiB that a row may have in TiDB by default.
const LARGE_ROW_BYTES: usize = 6_500_000;
/// Variables that writing sessions set if the server has them. With these values, a duplicate key fails the
/// statement that causes it, no statement commits in batches or warns that loading statistics timed out, and
/// AUTO_RANDOM columns accept the source's values.
const SETTINGS: [(&str, u8); 4] = [
    ("tidb_constraint_check_in_place_pessimistic", 1),
    ("tidb_dml_batch_size", 0),
    ("tidb_stats_load_sync_wait", 0),
    ("allow_auto_random_explicit_insert", 1),
];
/// MariaDB logs a statement's text together with its rows, which doubles the binlog. Some versions
/// require a privilege to disable that.
const NO_ANNOTATIONS: &str = "SET SESSION autocommit = 1 /*M! , SESSION binlog_annotate_row_events = 0 */";
/// With MySQL's default of 1 MiB, an index build merges many small sorted runs. More than 16 MiB gains little.
const LARGER_DDL_BUFFER: &str = "SET SESSION innodb_ddl_buffer_size = 16777216";

/// Without this setting a `TIMESTAMP NOT NULL` column gains a default and `ON UPDATE`. MySQL 5.7 can require SUPER for it.
const EXPLICIT_TIMESTAMPS: &str = "SET SESSION explicit_defaults_for_timestamp = 1";

/// Detects the features of the target. Fails if writing to it would not be safe. If the task's meta tables
/// exist, it also runs the tests of [`probe_rows`], which write temporary rows to them.
pub async fn probe(address: &TargetAddress, meta_schema: &str, task: &str) -> Result<Profile, TargetError> {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_installed() {
        return Ok(Profile::default());
    }

    let (mut probe, mut other) = tokio::try_join!(
        Probe::open(address, meta_schema, task),
        Link::open_for_probe(address, PROBE_TIMEOUT)
    )?;

    let found = Box::pin(probe.run_all(&mut other)).await;
    probe.link.close().await;
    other.close().await;
    found
}

/// Completes a profile that was detected before the meta tables existed, with the tests that write rows.
pub async fn probe_rows(
    address: &TargetAddress,
    meta_schema: &str,
    task: &str,
    profile: &mut Profile,
) -> Result<(), TargetError> {
    let mut probe = Probe::open(address, meta_schema, task).await?;
    let found = Box::pin(probe.test_row_writes(profile)).await;
    probe.link.close().await;
    found
}

struct Probe {
    link: Link,
    /// The name of the probe's user lock, and the source id of its scratch rows.
    name: String,
    /// The lane table.
    lanes: String,
}

/// The result of one statement.
type QueryResult = Result<Vec<Row>, TargetError>;

/// Maps a permanent server error to `None`. A temporary error says nothing about the server's features, and
/// stays an error.
fn if_supported<T>(result: Result<T, TargetError>) -> Result<Option<T>, TargetError> {
    match result {
        Err(error @ TargetError::Sql { .. }) if error.recovery() == Recovery::Manual => Ok(None),
        result => result.map(Some),
    }
}

fn unsafe_target(reason: &str, remedy: impl Into<String>) -> TargetError {
    TargetError::Unsupported { what: reason.to_owned(), remedy: remedy.into() }
}

/// Returns whether the server accepted the SELECT of a condition and evaluated it as true.
fn is_true(result: QueryResult) -> Result<bool, TargetError> {
    let Some(rows) = if_supported(result)? else { return Ok(false) };
    Ok(convert_rows::<Option<u8>>(rows)? == [Some(1)])
}

/// Runs all statements and returns each result. Those that may fail belong at the end, where an error costs
/// no round trip.
async fn query_each<const N: usize>(
    link: &mut Link,
    statements: [&str; N],
) -> Result<[QueryResult; N], TargetError> {
    let results = link.query_each(&statements.map(str::to_owned), PROBE_TIMEOUT).await?;
    results.try_into().map_err(|_| TargetError::Misuse {
        message: "the target returned no result for a statement".to_owned(),
    })
}

/// Returns the first form of guard that aborts a request exactly when it should, and the connection's id.
async fn detect_guard(link: &mut Link) -> Result<(Guard, u64), TargetError> {
    for guard in [Guard::Branch, Guard::Union] {
        let request =
            format!("SET @dm_step = 1;{};SET @dm_step = 2;{};SET @dm_step = 3", guard.rows(0), guard.rows(1));
        let result = link.execute(request.as_bytes(), PROBE_TIMEOUT).await;
        let aborted = matches!(result, Err(TargetError::Sql { code: GUARD_FAILED, .. }));
        if_supported(result)?;

        if !aborted {
            continue;
        }
        if let Some((Some(1), id)) =
            link.first::<(Option<u8>, u64)>("SELECT @dm_step = 2, CONNECTION_ID()", PROBE_TIMEOUT).await?
        {
            return Ok((guard, id));
        }
    }
    Err(unsafe_target(
        "the target does not abort a multi-statement request exactly when a guard statement fails",
        "Connect without a proxy that splits or rewrites statements. On TiDB, remove 43817 from \
         `tidb_opt_fix_control`.",
    ))
}

impl Probe {
    async fn open(address: &TargetAddress, meta_schema: &str, task: &str) -> Result<Self, TargetError> {
        Ok(Self {
            link: Link::open_for_probe(address, PROBE_TIMEOUT).await?,
            name: format!("raft-dm.probe.{:016x}", rand::random::<u64>()),
            lanes: MetaTable::Lane.quoted(meta_schema, task),
        })
    }

    /// Runs all tests. The `other` connection tests the guards, and is then killed to test KILL.
    async fn run_all(&mut self, other: &mut Link) -> Result<Profile, TargetError> {
        let (guard, features) = tokio::join!(detect_guard(other), self.query_features());
        // Report the guard's error first: on a server without multi-statement support, it explains why the
        // queries failed too.
        let (guard, id) = guard?;
        let (mut profile, has_table) = features?;

        profile.guard = guard;
        profile.can_kill = self.can_kill(profile.ddl, other, id).await?;
        if has_table {
            self.test_row_writes(&mut profile).await?;
        }
        Ok(profile)
    }

    /// Returns the part of the profile that needs no writes, and whether the lane table exists.
    async fn query_features(&mut self) -> Result<(Profile, bool), TargetError> {
        let names: String = SETTINGS.iter().map(|(name, _)| format!(", '{name}'")).collect();
        let show = format!(
            "SHOW VARIABLES WHERE Variable_name IN ({}, 'local_infile', 'log_bin', {}, \
             'binlog_transaction_dependency_tracking', 'binlog_transaction_dependency_history_size', \
             'innodb_ddl_buffer_size', 'innodb_autoinc_lock_mode', 'explicit_defaults_for_timestamp', \
             'innodb_buffer_pool_size', 'innodb_page_size', \
             'group_replication_transaction_size_limit', 'wsrep_on', 'wsrep_max_ws_size'{names})",
            Product::VARIABLES,
            ServerIdentity::VARIABLES
        );
        let queries = [
            &show,
            "SELECT CHARACTER_SET_NAME, DEFAULT_COLLATE_NAME FROM information_schema.CHARACTER_SETS",
            // This assignment only provokes the warning that the next query counts.
            "SELECT @dm := 0",
            "SELECT @@warning_count = 1",
            "SELECT 0 /*M! + 1 */",
            "SELECT HEX(CONVERT(_latin1 X'E9' USING utf8mb4)) = 'C3A9'",
            "SELECT _utf8mb4'a' COLLATE utf8mb4_general_ci = _utf8mb4'A'",
            &self.no_scratch_row_query(),
        ];
        let [variables, defaults, _assignment, warned, mariadb, converts, collates, table] =
            query_each(&mut self.link, queries).await?;

        let variables: BTreeMap<String, String> = convert_rows(variables?)?.into_iter().collect();
        let value = |name: &str| variables.get(name).map_or("", String::as_str);
        let settings = SETTINGS.iter().filter(|(name, _)| variables.contains_key(*name));
        let tidb = Product::from_variables(value) == Product::TiDb;
        let size_limit = if value("wsrep_on") == "ON" {
            "wsrep_max_ws_size"
        } else {
            "group_replication_transaction_size_limit"
        };
        let mut profile = Profile {
            transaction_size_limit: value(size_limit).parse().ok().filter(|limit| *limit > 0),
            version: value("version").to_owned(),
            server: ServerIdentity::from_variables(value),
            has_binlog: !tidb && matches!(value("log_bin"), "ON" | "1"),
            mariadb: is_true(mariadb)?,
            warns_of_assignments: is_true(warned)?,
            settings: settings.map(|(name, value)| format!("SET SESSION {name} = {value}")).collect(),
            converts_text: is_true(converts)?,
            applies_collations: is_true(collates)?,
            folds_names: matches!(value("lower_case_table_names"), "1" | "2"),
            default_collations: convert_rows(defaults?)?.into_iter().collect(),
            load_data: None,
            local_infile: matches!(value("local_infile"), "ON" | "1"),
            // TiDB shows the variable but ignores it. In mode 0, INSERT takes the lock too.
            load_data_locks: !tidb && value("innodb_autoinc_lock_mode") == "1",
            ..Profile::default()
        };

        // TiDB is recognised by a variable, because testing its DDL jobs and missing features would require
        // DDL.
        let vector_function = if tidb {
            profile.begin = "BEGIN /*T! PESSIMISTIC */";
            profile.ddl = DdlTracking::Jobs;
            profile.lacks = self.missing_in_tidb().await?;
            "VEC_FROM_TEXT"
        } else if profile.mariadb {
            "VEC_FromText"
        } else {
            "STRING_TO_VECTOR"
        };

        if !tidb
            && let Ok(pool) = value("innodb_buffer_pool_size").parse()
            && let Ok(page) = value("innodb_page_size").parse()
        {
            profile.buffer_pool_pages = u64::checked_div(pool, page);
        }

        let implicit_timestamps = !tidb && matches!(value("explicit_defaults_for_timestamp"), "OFF" | "0");
        let tablespaces = if tidb || profile.mariadb {
            "DO 0"
        } else if profile.version.starts_with("5.") {
            "SELECT DISTINCT TABLESPACE_NAME FROM information_schema.FILES WHERE TABLESPACE_NAME NOT LIKE 'innodb%'"
        } else {
            "SELECT NAME FROM information_schema.INNODB_TABLESPACES_BRIEF WHERE NAME NOT LIKE '%/%'"
        };
        let tuning_setting = if tidb {
            None
        } else if profile.mariadb {
            Some(NO_ANNOTATIONS)
        } else if value("innodb_ddl_buffer_size") == "1048576" {
            Some(LARGER_DDL_BUFFER)
        } else {
            None
        };

        // MySQL 8.4 always tracks writesets, and has no variable that selects the method, so a missing variable counts
        // as writeset tracking.
        if profile.has_binlog && value("binlog_transaction_dependency_tracking") != "COMMIT_ORDER" {
            profile.writeset_history = value("binlog_transaction_dependency_history_size").parse().ok();
        }

        let queries = [
            "SELECT COLLATION_NAME FROM information_schema.COLLATIONS",
            tablespaces,
            if implicit_timestamps { EXPLICIT_TIMESTAMPS } else { "DO 0" },
            // Since MariaDB 10.10, a collation can apply to several character sets, and only this table has
            // the full names.
            "SELECT FULL_COLLATION_NAME FROM information_schema.COLLATION_CHARACTER_SET_APPLICABILITY",
            tuning_setting.unwrap_or("DO 0"),
            &format!("SELECT {vector_function}('[1]') IS NOT NULL"),
        ];
        let [collations, tablespaces, explicit, full_names, tuned, vectors] =
            query_each(&mut self.link, queries).await?;

        profile.tablespaces = convert_rows(if_supported(tablespaces)?.unwrap_or_default())?;
        match if_supported(explicit)? {
            Some(_) if implicit_timestamps => profile.settings.push(EXPLICIT_TIMESTAMPS.to_owned()),
            _ => profile.implicit_timestamps = implicit_timestamps,
        }
        let collations = match if_supported(full_names)? {
            Some(full_names) => full_names,
            None => collations?,
        };
        profile.collations = convert_rows(collations)?;
        if if_supported(tuned)?.is_some() {
            profile.tuning_settings.extend(tuning_setting.map(str::to_owned));
        }
        profile.vectors = is_true(vectors)?;
        Ok((profile, is_true(table)?))
    }

    /// Tests the row size limit and `LOAD DATA LOCAL` on scratch rows of the lane table.
    async fn test_row_writes(&mut self, profile: &mut Profile) -> Result<(), TargetError> {
        if profile.ddl == DdlTracking::Jobs {
            profile.max_row = self.detect_row_size_limit(profile).await?;
        }
        profile.load_data = Some(profile.local_infile && self.supports_load_data(profile).await?);
        Ok(())
    }

    /// Returns a query that is true if the lane table has no scratch row of this probe.
    fn no_scratch_row_query(&self) -> String {
        format!("SELECT COUNT(*) = 0 FROM {} WHERE `source_id` = '{}'", self.lanes, self.name)
    }

    /// Runs a query. Returns `None` if the server does not support it.
    async fn rows<T: FromRow>(&mut self, sql: &str) -> Result<Option<Vec<T>>, TargetError> {
        if_supported(self.link.rows(sql, PROBE_TIMEOUT).await)
    }

    /// Returns whether the server accepts `condition` and evaluates it as true.
    async fn holds(&mut self, condition: &str) -> Result<bool, TargetError> {
        is_true(self.link.rows(&format!("SELECT {condition}"), PROBE_TIMEOUT).await)
    }

    /// Returns the table features that this TiDB lacks or has disabled.
    async fn missing_in_tidb(&mut self) -> Result<Vec<Feature>, TargetError> {
        use Feature::*;
        let mut lacks = vec![
            FulltextKeys,
            DescendingKeys,
            NumberFormats,
            InvisibleColumns,
            ExpressionKeys,
            ListedParents,
            SpatialTypes,
            Subpartitions,
            AlterAlgorithms,
        ];
        for (feature, switch) in
            [(Checks, "tidb_enable_check_constraint"), (ForeignKeys, "tidb_enable_foreign_key")]
        {
            if !self.holds(&format!("CONCAT(@@GLOBAL.{switch}) IN ('1', 'ON')")).await? {
                lacks.push(feature);
            }
        }
        Ok(lacks)
    }

    /// Tries to find and kill `other`, whose connection id is `id`, as a takeover would, and returns whether
    /// that worked. Fails if the target does not support the tracking method `ddl`.
    async fn can_kill(&mut self, ddl: DdlTracking, other: &mut Link, id: u64) -> Result<bool, TargetError> {
        let found = match ddl {
            DdlTracking::UserLock => self.finds_by_lock(other, id).await?,
            DdlTracking::Jobs => self.finds_in_process_list(id).await?,
        };
        // The id might belong to an unrelated connection, so it must not be killed.
        if !found {
            return Ok(false);
        }

        if_supported(self.link.execute(format!("KILL CONNECTION {id}").as_bytes(), PROBE_TIMEOUT).await)?;
        // The first ping may succeed while the connection is closing, so a second one follows.
        Ok(other.ping(PROBE_TIMEOUT).await.is_err() || other.ping(PROBE_TIMEOUT).await.is_err())
    }

    /// Returns whether a user lock identifies `other` as connection `id`. Fails if the server has no user
    /// locks.
    async fn finds_by_lock(&mut self, other: &mut Link, id: u64) -> Result<bool, TargetError> {
        let lock =
            other.first::<Option<u8>>(&format!("SELECT GET_LOCK('{}', 0)", self.name), PROBE_TIMEOUT).await;
        let is_locked = if_supported(lock)?.flatten().flatten() == Some(1);
        if !is_locked {
            let strict_mode = self
                .rows::<(String, String)>("SHOW GLOBAL VARIABLES WHERE Variable_name IN ('pxc_strict_mode')")
                .await?;
            if strict_mode.iter().flatten().any(|(_, mode)| mode == "ENFORCING") {
                return Err(unsafe_target(
                    "pxc_strict_mode = ENFORCING on the target forbids user locks (GET_LOCK), which are needed to wait \
                     for a previous worker's DDL",
                    "Run `SET GLOBAL pxc_strict_mode = MASTER;` on each node of the target, and add the setting to \
                     their option files. The target's address must lead to one node at a time.",
                ));
            }
            return Err(unsafe_target(
                "the target does not support user locks (GET_LOCK), which are needed to wait for a \
                 previous worker's DDL",
                "Connect to a server that supports GET_LOCK, without a proxy that rejects it.",
            ));
        }
        self.holds(&format!("IS_USED_LOCK('{}') = {id}", self.name)).await
    }

    /// Returns whether `id` is unique in the cluster's process list. Fails if the account cannot read that
    /// list or all DDL jobs.
    async fn finds_in_process_list(&mut self, id: u64) -> Result<bool, TargetError> {
        // Without a global privilege the job list has gaps, and some versions pair one job's SQL with another
        // job's state. The account must therefore have at least one global privilege.
        let grants: Vec<String> = self.link.rows("SHOW GRANTS", PROBE_TIMEOUT).await?;
        let global =
            grants.iter().any(|grant| grant.contains(" ON *.* ") && !grant.starts_with("GRANT USAGE ON"));

        let jobs = self.rows::<u64>("SELECT JOB_ID FROM information_schema.ddl_jobs LIMIT 1").await?;
        let listed = self
            .rows::<u64>(&format!("SELECT ID FROM information_schema.cluster_processlist WHERE ID = {id}"))
            .await?;
        if global
            && jobs.is_some()
            && let Some(listed) = listed
            && !listed.is_empty()
        {
            return Ok(listed.len() == 1);
        }

        let account: String =
            self.link.first("SELECT CURRENT_USER()", PROBE_TIMEOUT).await?.unwrap_or_default();
        let (user, host) = account.rsplit_once('@').unwrap_or((&account, "%"));
        Err(unsafe_target(
            "cannot track DDL jobs on the target: the account cannot see all of \
             information_schema.ddl_jobs and its own rows of cluster_processlist",
            format!(
                "Run this statement on the target: GRANT PROCESS ON *.* TO {}@{};",
                quote_identifier(user),
                quote_identifier(host)
            ),
        ))
    }

    /// Inserts a large scratch row and returns the size limit from the error, or `None` if no limit is
    /// reported.
    async fn detect_row_size_limit(&mut self, profile: &Profile) -> Result<Option<usize>, TargetError> {
        let lanes = &self.lanes;
        let row = format!(
            "({}, 0, -2, '', 0, 0, 0, 0, '', REPEAT('x', {LARGE_ROW_BYTES}))",
            text_literal(&self.name)
        );

        let result = self
            .link
            .execute(format!("{};INSERT INTO {lanes} VALUES {row}", profile.begin).as_bytes(), PROBE_TIMEOUT)
            .await;
        self.link.execute(b"ROLLBACK", PROBE_TIMEOUT).await?;

        match result {
            // "entry too large, the max entry size is N, the size of data is M"
            Err(TargetError::Sql { code: TIDB_ENTRY_TOO_LARGE, message, .. }) => {
                Ok(message.split(|c: char| !c.is_ascii_digit()).find_map(|number| number.parse().ok()))
            }
            result => if_supported(result).map(|_| None),
        }
    }

    /// Returns whether `LOAD DATA LOCAL` reports its row count and can be rolled back.
    async fn supports_load_data(&mut self, profile: &Profile) -> Result<bool, TargetError> {
        let lanes = &self.lanes;
        let line = Bytes::from(format!("{}\t0\t-2\t-\t0\t0\t0\t0\t-\t-\n", self.name));
        let request = format!(
            "{};LOAD DATA LOCAL INFILE 'rows' INTO TABLE {lanes};{}",
            profile.begin,
            profile.guard.rows(1)
        );

        let counts =
            match self.link.send_request(request.as_bytes(), &line, PROBE_TIMEOUT).await.map_err(|e| e.error)
            {
                // Some proxies close the connection when the server requests a file, so a lost connection counts as
                // missing support. The load then uses INSERT, which works everywhere.
                Err(TargetError::Lost { .. }) => return Ok(false),
                result => if_supported(result)?.is_some(),
            };

        let check = self.no_scratch_row_query();
        let [rolled_back, gone] = query_each(&mut self.link, ["ROLLBACK", &check]).await?;
        rolled_back?;
        let undone = is_true(gone)?;

        if !undone {
            let delete = format!("DELETE FROM {lanes} WHERE `source_id` = '{}'", self.name);
            self.link.execute(delete.as_bytes(), PROBE_TIMEOUT).await?;
        }
        Ok(counts && undone)
    }
}
