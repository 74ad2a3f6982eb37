//! Moves the schemas of fifteen applications there and back as a new user would: with vendor defaults, accounts without
//! privileges, and only the printed scripts. Each test prints its row of the table in docs/internals/test-results.md.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Result, ensure};
use dm_tests::{Database, Pair, WriteId, Writer, Writers, pairs};
use mysql_async::{Conn, Opts, prelude::Queryable};

use super::{filler::fill_empty_tables, packages::Packages};
use crate::migrate::user::{User, run_in_client};

pub(super) const FLAGS: [&str; 7] =
    ["--objects", "all", "--cutover", "--reverse", "--yes", "--admin", "root"];

/// Changes a row of one table after another, and records each transaction. It tries the other server after any error.
pub(super) struct Application {
    servers: [Opts; 2],
    session: Option<Conn>,
    /// A table with a text column that no index has.
    columns: Vec<(String, String)>,
}

impl Application {
    pub(super) async fn new(user: &User) -> Result<Self> {
        let columns = "SELECT TABLE_NAME, MAX(COLUMN_NAME) FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = 'app' \
            AND COLUMN_KEY = '' AND DATA_TYPE REGEXP 'var|text|blob' AND CHARACTER_MAXIMUM_LENGTH > 8 GROUP BY 1";
        let columns = user.source.conn().await?.query(columns).await?;
        let servers = [&user.source, &user.target].map(|server| server.opts_for("app", "app"));
        Ok(Self { servers, session: None, columns })
    }

    async fn transact(&mut self, WriteId { writer, serial }: WriteId) -> mysql_async::Result<()> {
        let mut conn = match self.session.take() {
            Some(conn) => conn,
            None => Conn::new(self.servers[0].clone()).await?,
        };
        let (table, column) = &self.columns[(serial * writer) as usize % self.columns.len()];
        let record = format!("INSERT INTO acknowledged (writer, serial) VALUES ({writer}, {serial})");
        let read = format!("SELECT `{column}` FROM `{table}` LIMIT 1");
        let update = format!("UPDATE `{table}` SET `{column}` = 'é{serial}' LIMIT 1");
        // The rollback leaves the new side's counter behind.
        for sql in [
            "SET NAMES utf8mb4",
            "USE app",
            "BEGIN",
            &record,
            "ROLLBACK",
            "BEGIN",
            &read,
            &update,
            &record,
            "COMMIT",
        ] {
            conn.query_drop(sql).await?;
        }
        self.session = Some(conn);
        Ok(())
    }
}

impl Writer for Application {
    async fn write(&mut self, id: WriteId) -> Result<bool> {
        Ok(self.transact(id).await.inspect_err(|_| self.servers.reverse()).is_ok())
    }
}

pub(super) async fn assert_no_write_is_lost(server: &Database, acknowledged: &[WriteId]) -> Result<()> {
    let stored: Vec<(u64, u64)> =
        server.conn().await?.query("SELECT writer, serial FROM app.acknowledged").await?;
    let stored = BTreeSet::from_iter(stored);
    ensure!(acknowledged.iter().all(|id| stored.contains(&(id.writer, id.serial))), "a write is lost");
    Ok(())
}

/// Runs the scripts that the shell patterns `files` select, relative to the packages' `usr/share`.
async fn install(server: &Database, files: &str) -> Result<()> {
    let directory = Packages::unpack().await?.root.join("usr/share");
    // Only Tango's scripts name their database.
    let read = format!(r"set -o pipefail; zcat --force {files} | sed 's/\btango\./app./g'");
    let script =
        tokio::process::Command::new("bash").args(["-c", &read]).current_dir(directory).output().await?;
    ensure!(script.status.success(), "{script:?}");
    server
        .run(&["CREATE DATABASE app", "CREATE USER app IDENTIFIED BY 'app'", "GRANT ALL ON app.* TO app"])
        .await?;
    // The applications' installers relax the mode too, for their zero dates.
    run_in_client(server, &["--init-command=SET sql_mode = ''", "app"], &script.stdout).await?;
    fill_empty_tables(server, "app", &[]).await?;
    server.run(&["CREATE TABLE app.acknowledged (id SERIAL, writer INT, serial INT)"]).await
}

async fn move_there_and_back(name: &str, (source, target): Pair, files: &str) -> Result<()> {
    let mut user = User::with_vendor_defaults([source, target]).await?;
    for server in [&user.source, &user.target] {
        server.run(&["DROP DATABASE IF EXISTS shop", "DROP USER owner"]).await?;
    }
    install(&user.source, files).await?;
    let applications = [Application::new(&user).await?, Application::new(&user).await?];
    let mut writers = Writers::start(Duration::from_millis(50), applications);

    let (mut run, refusals) = user.follow_scripts("app", &FLAGS, 3).await?;
    // A later script may still create the application's account, if the target cannot use the hash of its password.
    let is_grant_to_task = |line: &str| line.contains("  GRANT ") && line.contains("mover");
    let rounds_of_grants = refusals.iter().filter(|output| output.lines().any(is_grant_to_task)).count();
    ensure!(rounds_of_grants == 1, "{refusals:#?}");
    run.wait_for(&["all equal", "has switched", "Way back"]).await?;
    let switched = run.output()?;
    writers.wait_for_write(writers.count() + 50).await?;
    let back =
        user.beside(&run, "cutover app --back --yes --output table")?.expect(0, &["switched back"]).await?;
    writers.wait_for_write(writers.count() + 50).await?;
    let acknowledged = writers.stop().await?;
    let finish = user.beside(&run, "cutover app --finish --output table")?.expect(0, &["REVOKE"]).await?;
    run.expect(0, &["is finished"]).await?;

    user.assert_equal(&["app"]).await?;
    assert_no_write_is_lost(&user.source, &acknowledged).await?;
    let tables: u32 = user
        .source
        .value("SELECT COUNT(*) - 1 FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'app'")
        .await?;
    let refused = Vec::from_iter(refusals.iter().map(|output| output.lines().count().to_string())).join(", ");
    let [switched, back, finish] = [switched, back, finish].map(|output| output.lines().count());
    println!("| {name} | {source} to {target} | {tables} | {refused} | {switched} | {back} | {finish} |");
    Ok(())
}

macro_rules! applications {
    ($($name:ident: $pair:ident, $files:literal;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $name() -> Result<()> {
            Box::pin(move_there_and_back(stringify!($name), pairs::$pair, $files)).await
        }
    )*};
}

applications! {
    bacula: MYSQL_57_TO_80, "dbconfig-common/data/bacula-director-mysql/install/mysql";
    cacti: MARIADB_TO_80, "cacti/conf_templates/cacti.sql";
    ejabberd: MYSQL_80_TO_MARIADB, "ejabberd/sql/mysql.sql";
    freeradius: MARIADB_TO_80, "../../etc/freeradius/3.0/mods-config/sql/{main/mysql/{schema,process-radacct},ippool/mysql/{schema,procedure}}.sql";
    gammu: MYSQL_57_TO_84, "doc/gammu-smsd/examples/mysql-legacy.sql";
    icinga_db: MARIADB_TO_80, "icingadb/schema/mysql/schema.sql";
    icinga_director: MYSQL_57_TO_80, "icingaweb2/modules/director/schema/mysql.sql";
    kamailio: MYSQL_80_TO_84, "kamailio/mysql/standard-create.sql $(ls kamailio/mysql/*.sql | grep -v -e standard -e ims_)";
    mediawiki: MARIADB_TO_MARIADB, "mediawiki/maintenance/tables-generated.sql";
    ocs_inventory: MYSQL_57_TO_84, "ocsinventory-reports/files/ocsbase.sql";
    powerdns: MYSQL_80_TO_MARIADB, "pdns-backend-mysql/schema/schema.mysql.sql";
    request_tracker: MYSQL_57_TO_84, "request-tracker5/etc/schema.mysql";
    tango: MARIADB_TO_MARIADB, "tango-db/{create_db_tables,stored_proc}.sql";
    tiny_tiny_rss: MARIADB_TO_MARIADB, "tt-rss/schema/ttrss_schema_mysql.sql";
    zabbix: MYSQL_80_TO_84, "zabbix-server-mysql/schema.sql.gz";
}
