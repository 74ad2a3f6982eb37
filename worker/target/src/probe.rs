//! Finds a target's [`Profile`] by trying. Nothing stays behind: the only rows are scratch rows of the lane table.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use dm_dial::ServerIdentity;
use mysql_async::{Row, prelude::FromRow};

use crate::error::{TargetError, Verdict};
use crate::link::Link;
use crate::literal::{ident, text_string};
use crate::profile::{DdlTracking, Feature, Guard, Profile};
use crate::results::typed;
use crate::spec::TargetAddress;

/// For each answer.
const DEADLINE: Duration = Duration::from_secs(10);
/// A little more than the 6 MiB that a row may have in TiDB by default.
const LARGE_ROW: usize = 6_500_000;
/// Variables that some servers have, with the values that writing sessions need: duplicates are found by the statement that makes
/// them, no statement commits in pieces or warns that loading statistics timed out, and AUTO_RANDOM columns take the source's values.
const SETTINGS: [(&str, u8); 4] = [
    ("tidb_constraint_check_in_place_pessimistic", 1),
    ("tidb_dml_batch_size", 0),
    ("tidb_stats_load_sync_wait", 0),
    ("allow_auto_random_explicit_insert", 1),
];
/// MariaDB writes a statement's text into its binlog beside the rows: for a load's INSERTs that is all data twice. Some versions
/// want a privilege for this.
const NO_ANNOTATIONS: &str = "SET SESSION autocommit = 1 /*M! , SESSION binlog_annotate_row_events = 0 */";

/// Without this setting a `TIMESTAMP NOT NULL` column gains a default and `ON UPDATE`. MySQL 5.7 can require SUPER for it.
const EXPLICIT_TIMESTAMPS: &str = "SET SESSION explicit_defaults_for_timestamp = 1";

/// Tries what the server can do; fails where writing to it would not be safe.
pub async fn probe(address: &TargetAddress, meta_schema: &str, task: &str) -> Result<Profile, TargetError> {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_installed() {
        return Ok(Profile::default());
    }
    let (mut probe, mut other) =
        tokio::try_join!(Probe::open(address, meta_schema, task), Link::for_trying(address, DEADLINE))?;
    let found = Box::pin(probe.all(&mut other)).await;
    probe.link.close().await;
    other.close().await;
    found
}

/// Adds what can only be tried on rows to a profile that was found before the meta tables were made.
pub async fn probe_rows(
    address: &TargetAddress,
    meta_schema: &str,
    task: &str,
    profile: &mut Profile,
) -> Result<(), TargetError> {
    let mut probe = Probe::open(address, meta_schema, task).await?;
    let found = Box::pin(probe.on_rows(profile)).await;
    probe.link.close().await;
    found
}

struct Probe {
    link: Link,
    /// Of its lock and its scratch rows.
    name: String,
    /// The lane table.
    lanes: String,
}

/// What the server says to one statement.
type Answer = Result<Vec<Row>, TargetError>;

/// `None` where the server refuses it for good. What may pass says nothing of its abilities, and stays an error.
fn tried<T>(answer: Result<T, TargetError>) -> Result<Option<T>, TargetError> {
    match answer {
        Err(error @ TargetError::Sql { .. }) if error.verdict() == Verdict::NeedsPerson => Ok(None),
        answer => answer.map(Some),
    }
}

fn unsafe_target(what: &str, remedy: impl Into<String>) -> TargetError {
    TargetError::Unsupported { what: what.to_owned(), remedy: remedy.into() }
}

/// Whether the server understood the SELECT of a condition, and found it true.
fn is_true(answer: Answer) -> Result<bool, TargetError> {
    Ok(tried(answer)?.map(typed::<Option<u8>>).transpose()? == Some(vec![Some(1)]))
}

/// Sends the statements together. Those that some servers refuse belong at the end.
async fn each<const N: usize>(link: &mut Link, statements: [&str; N]) -> Result<[Answer; N], TargetError> {
    let answers = link.each(&statements.map(str::to_owned), DEADLINE).await?;
    answers.try_into().map_err(|_| TargetError::Misuse { message: "a statement without answer".to_owned() })
}

/// The first guard that lets a packet go on where it should, and stops it where it should; and the id of the connection.
async fn guard(link: &mut Link) -> Result<(Guard, u64), TargetError> {
    for guard in [Guard::Branch, Guard::Union] {
        let packet =
            format!("SET @dm_step = 1;{};SET @dm_step = 2;{};SET @dm_step = 3", guard.rows(0), guard.rows(1));
        let answer = link.run(packet.as_bytes(), DEADLINE).await;
        let refused = matches!(answer, Err(TargetError::Sql { code: 1242, .. }));
        tried(answer)?;
        if !refused {
            continue;
        }
        if let Some((Some(1), id)) =
            link.first::<(Option<u8>, u64)>("SELECT @dm_step = 2, CONNECTION_ID()", DEADLINE).await?
        {
            return Ok((guard, id));
        }
    }
    Err(unsafe_target(
        "no guard statement stops a packet of several statements where it should, and only there",
        "Please connect without a proxy that splits or rewrites statements. In TiDB, take 43817 out of `tidb_opt_fix_control`.",
    ))
}

impl Probe {
    async fn open(address: &TargetAddress, meta_schema: &str, task: &str) -> Result<Self, TargetError> {
        Ok(Self {
            link: Link::for_trying(address, DEADLINE).await?,
            name: format!("raft-dm.probe.{:016x}", rand::random::<u64>()),
            lanes: format!("{}.{}", ident(meta_schema), ident(&format!("{task}_lane"))),
        })
    }

    /// The `other` connection tries the guards; then it is looked for, and killed.
    async fn all(&mut self, other: &mut Link) -> Result<Profile, TargetError> {
        let (guard, asked) = tokio::join!(guard(other), self.asked());
        // A server that takes one statement at a time has refused the questions, too: this is why.
        let (guard, id) = guard?;
        let (mut profile, has_table) = asked?;
        profile.guard = guard;
        profile.kills = self.kills(profile.ddl, other, id).await?;
        if has_table {
            self.on_rows(&mut profile).await?;
        }
        Ok(profile)
    }

    /// What questions alone find out, and whether there is a lane table.
    async fn asked(&mut self) -> Result<(Profile, bool), TargetError> {
        let names: String = SETTINGS.iter().map(|(name, _)| format!(", '{name}'")).collect();
        let show = format!(
            "SHOW VARIABLES WHERE Variable_name IN ('version', 'local_infile', 'log_bin', {}, \
             'innodb_autoinc_lock_mode', 'explicit_defaults_for_timestamp', 'tidb_txn_mode'{names})",
            ServerIdentity::VARIABLES
        );
        let questions = [
            &show,
            "SELECT CHARACTER_SET_NAME, DEFAULT_COLLATE_NAME FROM information_schema.CHARACTER_SETS",
            "SELECT 0 /*M! + 1 */",
            "SELECT HEX(CONVERT(_latin1 X'E9' USING utf8mb4)) = 'C3A9'",
            "SELECT _utf8mb4'a' COLLATE utf8mb4_general_ci = _utf8mb4'A'",
            &self.no_scratch_row(),
        ];
        let [variables, defaults, mariadb, converts, collates, table] =
            each(&mut self.link, questions).await?;
        let variables: BTreeMap<String, String> = typed(variables?)?.into_iter().collect();
        let value = |name: &str| variables.get(name).map_or("", String::as_str);
        let settings = SETTINGS.iter().filter(|(name, _)| variables.contains_key(*name));
        let tidb = variables.contains_key("tidb_txn_mode");
        let mut profile = Profile {
            version: value("version").to_owned(),
            server: ServerIdentity::of(value),
            has_binlog: !tidb && matches!(value("log_bin"), "ON" | "1"),
            mariadb: is_true(mariadb)?,
            settings: settings.map(|(name, value)| format!("SET SESSION {name} = {value}")).collect(),
            converts_text: is_true(converts)?,
            applies_collations: is_true(collates)?,
            folds_names: matches!(value("lower_case_table_names"), "1" | "2"),
            default_collations: typed(defaults?)?.into_iter().collect(),
            load_data: None,
            local_infile: matches!(value("local_infile"), "ON" | "1"),
            // TiDB only shows the variable. With 0 an INSERT takes the lock, too.
            load_data_locks: !tidb && value("innodb_autoinc_lock_mode") == "1",
            ..Profile::default()
        };
        // That a DDL outlives its connection, and what a definition loses, could only be tried with DDL.
        let vector = if tidb {
            (profile.begin, profile.ddl) = ("BEGIN /*T! PESSIMISTIC */", DdlTracking::Jobs);
            profile.lacks = self.missing_in_tidb().await?;
            "VEC_FROM_TEXT"
        } else if profile.mariadb {
            "VEC_FromText"
        } else {
            "STRING_TO_VECTOR"
        };
        let implicit_timestamps = !tidb && matches!(value("explicit_defaults_for_timestamp"), "OFF" | "0");
        let tablespaces = if tidb || profile.mariadb {
            "DO 0"
        } else if profile.version.starts_with("5.") {
            "SELECT DISTINCT TABLESPACE_NAME FROM information_schema.FILES WHERE TABLESPACE_NAME NOT LIKE 'innodb%'"
        } else {
            "SELECT NAME FROM information_schema.INNODB_TABLESPACES_BRIEF WHERE NAME NOT LIKE '%/%'"
        };
        let questions = [
            "SELECT COLLATION_NAME FROM information_schema.COLLATIONS",
            tablespaces,
            if implicit_timestamps { EXPLICIT_TIMESTAMPS } else { "DO 0" },
            // Those of MariaDB since 10.10 go with several character sets, and only here stand with their full names.
            "SELECT FULL_COLLATION_NAME FROM information_schema.COLLATION_CHARACTER_SET_APPLICABILITY",
            NO_ANNOTATIONS,
            &format!("SELECT {vector}('[1]') IS NOT NULL"),
        ];
        let [collations, tablespaces, explicit, full_names, unannotated, vectors] =
            each(&mut self.link, questions).await?;
        profile.tablespaces = typed(tried(tablespaces)?.unwrap_or_default())?;
        match tried(explicit)? {
            Some(_) if implicit_timestamps => profile.settings.push(EXPLICIT_TIMESTAMPS.to_owned()),
            _ => profile.implicit_timestamps = implicit_timestamps,
        }
        profile.collations = typed(tried(full_names)?.map_or(collations, Ok)?)?;
        if profile.mariadb && !tidb && tried(unannotated)?.is_some() {
            profile.load_settings.push(NO_ANNOTATIONS.to_owned());
        }
        profile.vectors = is_true(vectors)?;
        Ok((profile, is_true(table)?))
    }

    /// What is tried on scratch rows of the lane table.
    async fn on_rows(&mut self, profile: &mut Profile) -> Result<(), TargetError> {
        if profile.ddl == DdlTracking::Jobs {
            profile.max_row = self.max_row(profile).await?;
        }
        profile.load_data = Some(profile.local_infile && self.load_data(profile).await?);
        Ok(())
    }

    fn no_scratch_row(&self) -> String {
        format!("SELECT COUNT(*) = 0 FROM {} WHERE `source_id` = '{}'", self.lanes, self.name)
    }

    async fn rows<T: FromRow>(&mut self, sql: &str) -> Result<Option<Vec<T>>, TargetError> {
        tried(self.link.rows(sql, DEADLINE).await)
    }

    /// Whether the server understands a condition, and finds it true.
    async fn holds(&mut self, condition: &str) -> Result<bool, TargetError> {
        is_true(self.link.rows(&format!("SELECT {condition}"), DEADLINE).await)
    }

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

    /// Looks for the other connection as a take-over looks for those of a former owner, and kills it.
    async fn kills(&mut self, ddl: DdlTracking, other: &mut Link, id: u64) -> Result<bool, TargetError> {
        let found = match ddl {
            DdlTracking::UserLock => self.finds_by_lock(other, id).await?,
            DdlTracking::Jobs => self.finds_in_lists(id).await?,
        };
        // Else the id may be a stranger's.
        if !found {
            return Ok(false);
        }
        tried(self.link.run(format!("KILL CONNECTION {id}").as_bytes(), DEADLINE).await)?;
        // The first question may be answered while the connection ends.
        Ok(other.ping(DEADLINE).await.is_err() || other.ping(DEADLINE).await.is_err())
    }

    async fn finds_by_lock(&mut self, other: &mut Link, id: u64) -> Result<bool, TargetError> {
        let lock = other.first::<Option<u8>>(&format!("SELECT GET_LOCK('{}', 0)", self.name), DEADLINE).await;
        if tried(lock)? != Some(Some(Some(1))) {
            return Err(unsafe_target(
                "it has no user locks (GET_LOCK), by which a DDL of a former worker is waited for",
                "Please connect to a server that has them, without a proxy that refuses them.",
            ));
        }
        self.holds(&format!("IS_USED_LOCK('{}') = {id}", self.name)).await
    }

    async fn finds_in_lists(&mut self, id: u64) -> Result<bool, TargetError> {
        // Without a global privilege the list of jobs has gaps, and some versions put one job's text beside another one's state.
        let grants: Vec<String> = self.link.rows("SHOW GRANTS", DEADLINE).await?;
        let global =
            grants.iter().any(|grant| grant.contains(" ON *.* ") && !grant.starts_with("GRANT USAGE ON"));
        let jobs = self.rows::<u64>("SELECT JOB_ID FROM information_schema.ddl_jobs LIMIT 1").await?;
        let listed = self
            .rows::<u64>(&format!("SELECT ID FROM information_schema.cluster_processlist WHERE ID = {id}"))
            .await?;
        if let Some(listed) = listed.filter(|listed| global && jobs.is_some() && !listed.is_empty()) {
            return Ok(listed.len() == 1);
        }
        let account: String = self.link.first("SELECT CURRENT_USER()", DEADLINE).await?.unwrap_or_default();
        let (user, host) = account.rsplit_once('@').unwrap_or((&account, "%"));
        Err(unsafe_target(
            "a DDL outlives its connection there, and the account does not see all of information_schema.ddl_jobs and its own rows of cluster_processlist",
            format!(
                "Please execute this at the target: GRANT PROCESS ON *.* TO {}@{};",
                ident(user),
                ident(host)
            ),
        ))
    }

    async fn max_row(&mut self, profile: &Profile) -> Result<Option<usize>, TargetError> {
        let lanes = &self.lanes;
        let row =
            format!("({}, 0, -2, '', 0, 0, 0, 0, '', REPEAT('x', {LARGE_ROW}))", text_string(&self.name));
        let answer = self
            .link
            .run(format!("{};INSERT INTO {lanes} VALUES {row}", profile.begin).as_bytes(), DEADLINE)
            .await;
        self.link.run(b"ROLLBACK", DEADLINE).await?;
        match answer {
            // "entry too large, the max entry size is N, the size of data is M"
            Err(TargetError::Sql { code: 8025, message, .. }) => {
                Ok(message.split(|c: char| !c.is_ascii_digit()).find_map(|number| number.parse().ok()))
            }
            answer => tried(answer).map(|_| None),
        }
    }

    async fn load_data(&mut self, profile: &Profile) -> Result<bool, TargetError> {
        let lanes = &self.lanes;
        let line = Bytes::from(format!("{}\t0\t-2\t-\t0\t0\t0\t0\t-\t-\n", self.name));
        let packet = format!(
            "{};LOAD DATA LOCAL INFILE 'rows' INTO TABLE {lanes};{}",
            profile.begin,
            profile.guard.rows(1)
        );
        let counts = match self.link.packet(packet.as_bytes(), &line, DEADLINE).await.map_err(|e| e.error) {
            // Some proxies end a connection whose server asks for a file. INSERT works everywhere.
            Err(TargetError::Lost { .. }) => return Ok(false),
            answer => tried(answer)?.is_some(),
        };
        let look = self.no_scratch_row();
        let [rolled_back, gone] = each(&mut self.link, ["ROLLBACK", &look]).await?;
        rolled_back?;
        let undone = is_true(gone)?;
        if !undone {
            let delete = format!("DELETE FROM {lanes} WHERE `source_id` = '{}'", self.name);
            self.link.run(delete.as_bytes(), DEADLINE).await?;
        }
        Ok(counts && undone)
    }
}
