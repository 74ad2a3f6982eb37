//! A source and a target with the same tables, and a task that migrates `shop` and renames `old_crm` to `new_crm`.
use std::collections::BTreeSet;

use dm_dial::Query;
use dm_proto::{
    config::{SourceConfig, SubtaskConfig, TaskConfig},
    pb::DiffObject,
};
use dm_tests::{Database, DatabaseOptions, Flavor, Server};
use dm_worker_db::{failure::Failure, problem::Problem};
use dm_worker_objects::accounts::{Account, copy_accounts, diff_accounts, held_accounts, review_accounts};
use mysql_async::{Conn, Error};

/// The password of every account that the tests create.
pub(super) const PASSWORD: &str = "s3cret";
pub(super) const WRONG_PASSWORD: u16 = 1045;

/// Starts a server without the harness's accounts, which have privileges on every database.
pub(super) async fn start(server: Server) -> Database {
    start_with(server, DatabaseOptions::default()).await
}

pub(super) async fn start_with(server: Server, options: DatabaseOptions) -> Database {
    let database = Database::start(server, options).await.unwrap();
    run(&database, "DROP USER dm_source, dm_target; CREATE DATABASE dm_meta").await;
    create_databases(&database, &["shop", "other"]).await;
    create_users(&database, "mover").await;
    database
}

pub(super) async fn create_databases(server: &Database, names: &[&str]) {
    for name in names {
        run(server, &format!("CREATE DATABASE {name}; CREATE TABLE {name}.t (a INT, `b, c` INT)")).await;
    }
}

/// Creates the users of a space-separated list.
pub(super) async fn create_users(server: &Database, users: &str) {
    let users: Vec<String> =
        users.split_whitespace().map(|user| format!("{user} IDENTIFIED BY '{PASSWORD}'")).collect();
    run(server, &format!("CREATE USER {}", users.join(", "))).await;
}

/// Runs statements that are separated by semicolons, as root.
pub(super) async fn run(server: &Database, script: &str) {
    server.run(&script.split(';').collect::<Vec<_>>()).await.unwrap();
}

pub(super) async fn set_default_role(server: &Database, role: &str, user: &str) {
    let keyword = if server.flavor() == Flavor::MariaDb { "FOR" } else { "TO" };
    run(server, &format!("SET DEFAULT ROLE {role} {keyword} {user}")).await;
}

pub(super) async fn query(server: &Database, sql: &str) -> Vec<String> {
    server.conn().await.unwrap().query(sql).await.unwrap()
}

/// Logs in and runs a script. Returns the number of the first error.
pub(super) async fn attempt(server: &Database, user: &str, password: &str, script: &str) -> Result<(), u16> {
    let session = async {
        let mut conn = Conn::new(server.opts_for(user, password)).await?;
        for statement in script.split(';') {
            conn.query_drop(statement).await?;
        }
        conn.disconnect().await
    };
    Box::pin(session).await.map_err(|error| match error {
        Error::Server(error) => error.code,
        other => panic!("{user}: {script}: {other}"),
    })
}

/// Returns whether a user has the privileges for a script. Panics on any other error.
pub(super) async fn is_allowed(server: &Database, user: &str, script: &str) -> bool {
    match attempt(server, user, PASSWORD, script).await {
        Ok(()) => true,
        Err(1044 | 1142 | 1143 | 1356 | 1370) => false,
        Err(code) => panic!("{user}: {script}: error {code}"),
    }
}

/// Runs the statements of checklist lines as printed, with the password filled in.
pub(super) async fn follow_advice(server: &Database, lines: &[Problem]) {
    for statement in lines.iter().flat_map(|line| &line.statements) {
        server.run(&[&statement.replace("<password>", PASSWORD)]).await.unwrap();
    }
}

/// Returns the only line that contains `text`.
#[track_caller]
pub(super) fn line_with<'a>(lines: &'a [Problem], text: &str) -> &'a Problem {
    let found: Vec<_> = lines.iter().filter(|line| line.message.contains(text)).collect();
    assert_eq!(found.len(), 1, "{text}: {lines:#?}");
    found[0]
}

/// The arguments of the functions under test.
pub(super) struct Task {
    source: SourceConfig,
    subtask: SubtaskConfig,
    pub definers: BTreeSet<Account>,
}

impl Task {
    pub(super) fn new(id: &str, source: &Database, target: &Database, [from, to]: [&str; 2]) -> Self {
        let endpoint = |server: &Database| {
            format!("{{host: 127.0.0.1, port: {}, user: mover, password: {PASSWORD}}}", server.port())
        };
        let task = format!(
            "name: t\ntask-mode: all\ntarget-database: {}\n\
             mysql-instances: [{{source-id: {id}, block-allow-list: b, route-rules: [r]}}]\n\
             block-allow-list: {{b: {{do-dbs: ['shop*', {from}]}}}}\n\
             routes: {{r: {{schema-pattern: {from}, target-schema: {to}}}}}\n",
            endpoint(target)
        );
        Self {
            source: SourceConfig::parse(&format!("source-id: {id}\nfrom: {}\n", endpoint(source))).unwrap(),
            subtask: TaskConfig::parse(&task).unwrap().subtask(id).unwrap(),
            definers: BTreeSet::new(),
        }
    }

    pub(super) fn route_table(&mut self, from: [&str; 2], to: [&str; 2]) {
        let mut route = self.subtask.routes[0].clone();
        (route.schema_pattern, route.table_pattern) = (from[0].into(), Some(from[1].into()));
        (route.target_schema, route.target_table) = (to[0].into(), Some(to[1].into()));
        self.subtask.routes.push(route);
    }

    pub(super) async fn try_copy(&self) -> Result<Vec<Problem>, Failure> {
        without_hashes(copy_accounts(&self.source, &self.subtask, &self.definers).await)
    }

    pub(super) async fn copy(&self) -> Vec<Problem> {
        self.try_copy().await.unwrap()
    }

    pub(super) async fn review(&self) -> Vec<Problem> {
        without_hashes(review_accounts(&self.source, &self.subtask, &self.definers).await.unwrap())
    }

    pub(super) async fn diff(&self) -> (u64, Vec<DiffObject>) {
        without_hashes(diff_accounts(&self.source, &self.subtask, &self.definers).await.unwrap())
    }

    pub(super) async fn assert_converges(&self) {
        assert_eq!(self.copy().await, []);
        assert_eq!(self.review().await, []);
        assert_eq!(self.diff().await.1, []);
    }
}

pub(super) fn without_hashes<T: std::fmt::Debug>(result: T) -> T {
    let text = format!("{result:?}");
    let has_hex = text.split(|c: char| !c.is_ascii_hexdigit()).any(|digits| digits.len() >= 16);
    assert!(!has_hex && !text.contains("$A$"), "{text}");
    result
}

pub(super) struct Fixture {
    pub source: Database,
    pub target: Database,
    pub task: Task,
}

impl Fixture {
    /// Starts servers on which the task has only what it needs to migrate tables.
    pub(super) async fn start_restricted(source: Server, target: Server) -> Self {
        let (source, target) = tokio::join!(Box::pin(start(source)), Box::pin(start(target)));
        create_databases(&source, &["old_crm"]).await;
        create_databases(&target, &["new_crm"]).await;
        for database in ["shop", "old_crm"] {
            run(&source, &format!("GRANT {} ON {database}.* TO mover", dm_tests::SOURCE_PRIVILEGES)).await;
        }
        for database in ["shop", "new_crm", "dm_meta"] {
            run(&target, &format!("GRANT {} ON {database}.* TO mover", dm_tests::TARGET_PRIVILEGES)).await;
        }
        Self { task: Task::new("s", &source, &target, ["old_crm", "new_crm"]), source, target }
    }

    pub(super) async fn start(source: Server, target: Server) -> Self {
        let fixture = Self::start_restricted(source, target).await;
        run(&fixture.source, "GRANT SELECT ON mysql.* TO mover; GRANT SELECT ON `%`.* TO mover").await;
        run(&fixture.target, "GRANT ALL ON *.* TO mover WITH GRANT OPTION").await;
        fixture
    }

    /// Unlocks the held accounts as a switch does, and returns their user names.
    pub(super) async fn unlock(&self) -> Vec<String> {
        let mut conn = self.target.conn().await.unwrap();
        conn.query_drop("SET sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES'").await.unwrap();
        let held = held_accounts(&mut conn, &self.task.subtask).await.unwrap();
        for account in &held {
            conn.query_drop(format!("ALTER USER {} ACCOUNT UNLOCK", account.quoted())).await.unwrap();
        }
        held.into_iter().map(|account| account.user).collect()
    }
}

/// Returns the end of a server's binlog, which every change moves.
pub(super) async fn binlog_end(server: &Database) -> u64 {
    let mut conn = server.conn().await.unwrap();
    let row: mysql_async::Row =
        conn.query_first(server.server().show_binlog_status()).await.unwrap().unwrap();
    row.get(1).unwrap()
}
