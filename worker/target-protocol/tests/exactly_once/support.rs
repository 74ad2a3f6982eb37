//! Servers, tables and child processes of the tests.

use std::path::PathBuf;
use std::time::Duration;

use dm_target::{TargetAddress, TargetSpec, TxnIdMode, create_meta};
use dm_tests::{ChildProcess, Database, DatabaseOptions, Flavor, Program, TARGET_USER};
use mysql_async::prelude::Queryable as _;

use crate::history::{ACCOUNTS, Tables};

pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) async fn start_target(flavor: Flavor) -> Database {
    Database::start_target(flavor, DatabaseOptions::default()).await.unwrap()
}

/// Returns the GTID mode of a source of this flavour. The mode does not depend on the target.
pub(crate) fn gtid_mode(flavor: Flavor) -> TxnIdMode {
    match flavor {
        Flavor::MySql => TxnIdMode::MySqlGtid,
        Flavor::MariaDb => TxnIdMode::MariaDbGtid,
    }
}

pub(crate) fn spec(db: &Database, task: &str, epoch: u64, mode: TxnIdMode) -> TargetSpec {
    let address = TargetAddress {
        activity: Default::default(),
        host: "127.0.0.1".to_owned(),
        port: db.port(),
        user: TARGET_USER.to_owned(),
        password: db.password().into(),
        tls: None,
        allows_cleartext: false,
        compress: false,
        session: Vec::new(),
    };
    TargetSpec::new(address, "dm_meta", task, "source-1", "cluster-a", epoch, 4, mode)
}

/// Creates the tables of the history in database `schema`, and the meta tables of task `schema`.
pub(crate) async fn prepare(db: &Database, schema: &str, mode: TxnIdMode) {
    let mut conn = db.conn().await.unwrap();
    for sql in [
        format!("CREATE DATABASE {schema}"),
        format!("CREATE TABLE {schema}.acc (id INT PRIMARY KEY, n BIGINT NOT NULL)"),
        format!("CREATE TABLE {schema}.log (id INT PRIMARY KEY)"),
        format!("CREATE TABLE {schema}.bag (v INT, t VARCHAR(20))"),
        format!("CREATE TABLE {schema}.tmp (v INT)"),
    ] {
        conn.query_drop(sql).await.unwrap();
    }
    for id in 0..ACCOUNTS {
        conn.query_drop(format!("INSERT INTO {schema}.acc VALUES ({id}, {id})")).await.unwrap();
    }
    conn.disconnect().await.unwrap();
    let mut creating = spec(db, schema, 1, mode);
    creating.may_create = true;
    create_meta(&creating).await.unwrap();
}

/// Reads the contents of the history's tables from the target.
pub(crate) async fn read_tables(db: &Database, schema: &str) -> Tables {
    let mut conn = db.conn().await.unwrap();
    let pairs = |rows: Vec<(u64, u64)>| rows.into_iter().collect();
    let tables = Tables {
        accounts: pairs(conn.query(format!("SELECT id, n FROM {schema}.acc")).await.unwrap()),
        log: conn.query(format!("SELECT id FROM {schema}.log ORDER BY id")).await.unwrap(),
        bag: pairs(conn.query(format!("SELECT v, COUNT(*) FROM {schema}.bag GROUP BY v")).await.unwrap()),
        tmp: pairs(conn.query(format!("SELECT v, COUNT(*) FROM {schema}.tmp GROUP BY v")).await.unwrap()),
        columns: conn
            .query(format!(
                "SELECT column_name FROM information_schema.columns WHERE table_schema = '{schema}' AND \
                 table_name = 'log' AND column_name <> 'id' ORDER BY ordinal_position"
            ))
            .await
            .unwrap(),
        created: conn
            .query(format!(
                "SELECT table_name FROM information_schema.tables WHERE table_schema = '{schema}' AND \
                 table_name LIKE 'made%' ORDER BY CAST(SUBSTRING(table_name, 5) AS UNSIGNED)"
            ))
            .await
            .unwrap(),
    };
    conn.disconnect().await.unwrap();
    tables
}

/// A child process that applies the history (see `applier.rs`).
#[derive(Debug, Clone)]
pub(crate) struct Child {
    pub schema: String,
    pub epoch: u64,
    pub mode: TxnIdMode,
    pub count: u64,
    pub ddl_every: u64,
    pub hold: String,
    pub broken: String,
    pub log: PathBuf,
}

impl Child {
    pub(crate) fn new(db: &Database, schema: &str, mode: TxnIdMode, count: u64, ddl_every: u64) -> Self {
        Self {
            schema: schema.to_owned(),
            epoch: 1,
            mode,
            count,
            ddl_every,
            hold: String::new(),
            broken: String::new(),
            log: db.dir().join(format!("{schema}.applier.log")),
        }
    }

    pub(crate) fn start(&self, db: &Database) -> ChildProcess {
        Program::new(std::env::current_exe().unwrap())
            .args(["applier::applier_process", "--exact", "--ignored", "--nocapture"])
            .env("APPLIER_PORT", db.port().to_string())
            .env("APPLIER_PASSWORD", db.password())
            .env("APPLIER_SCHEMA", &self.schema)
            .env("APPLIER_EPOCH", self.epoch.to_string())
            .env("APPLIER_MODE", format!("{:?}", self.mode))
            .env("APPLIER_COUNT", self.count.to_string())
            .env("APPLIER_DDL", self.ddl_every.to_string())
            .env("APPLIER_HOLD", &self.hold)
            .env("APPLIER_GO", self.resume_file())
            .env("APPLIER_BROKEN", &self.broken)
            .output_to(&self.log)
            .start()
            .unwrap()
    }

    /// Returns the path of the file whose creation lets a stopped applier continue.
    pub(crate) fn resume_file(&self) -> PathBuf {
        self.log.with_extension("go")
    }

    pub(crate) fn output(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Runs the applier until it exits.
    pub(crate) async fn run(&self, db: &Database) {
        self.start(db).wait_for_exit(TEST_TIMEOUT).await.unwrap();
    }

    /// Runs the applier with the next epoch, and asserts that it applies the whole history.
    pub(crate) async fn finish(&mut self, db: &Database) {
        self.hold.clear();
        self.epoch += 1;
        self.run(db).await;
        let output = self.output();
        assert!(output.contains(&format!("RESULT done epoch={}", self.epoch)), "{output}");
    }
}
