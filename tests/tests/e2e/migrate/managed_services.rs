//! Migrations into and out of imitations of managed services. Their administrator `mover` never gains a privilege.

use anyhow::{Context, Result, bail, ensure};
use dm_tests::{Database, DatabaseOptions, Server};
use mysql_async::{Conn, prelude::Queryable};

use super::user::{Run, User, run_as};
use crate::guides::reader::Reader;

const BASE: &str = "SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, ALTER, INDEX, REFERENCES, RELOAD, PROCESS, \
    SHOW DATABASES, CREATE TEMPORARY TABLES, LOCK TABLES, EXECUTE, REPLICATION SLAVE, REPLICATION CLIENT, CREATE VIEW, \
    SHOW VIEW, CREATE ROUTINE, ALTER ROUTINE, CREATE USER, EVENT, TRIGGER";
const FLAGS: [&str; 7] = ["--objects", "all", "--cutover", "--reverse", "--yes", "--admin", "root"];
const ORDER: &str = "INSERT INTO shop.orders (id) SELECT shop.next_id(n) FROM shop.totals";

/// The documented restrictions of one service.
struct Service {
    server: Server,
    /// The provider's own user, through which the test imitates the console.
    superuser: &'static str,
    /// The administrator's privileges beyond [`BASE`].
    privileges: &'static str,
    /// The role through which the administrator has them, if any.
    role: &'static str,
    setup: &'static [&'static str],
}

const RDS: Service = Service {
    server: Server::MySql80,
    superuser: "rdsadmin",
    privileges: "",
    role: "",
    setup: &[
        "DROP USER root@localhost",
        "CREATE PROCEDURE mysql.rds_kill(id BIGINT) KILL id",
        "CREATE TABLE mysql.rds_configuration (name CHAR(99) PRIMARY KEY, value CHAR(99))",
        "INSERT INTO mysql.rds_configuration VALUES ('binlog retention hours', NULL)",
        "CREATE PROCEDURE mysql.rds_set_configuration(n TEXT, v INT) REPLACE mysql.rds_configuration VALUES (n, v)",
        "SET GLOBAL binlog_format = MIXED",
    ],
};
const RDS_MARIADB: Service = Service { server: Server::MariaDb, ..RDS };
const RDS_WITH_ROLE: Service = Service {
    server: Server::MySql84,
    privileges: ", CREATE ROLE, DROP ROLE, ROLE_ADMIN, SET_ANY_DEFINER, XA_RECOVER_ADMIN",
    role: "rds_superuser_role",
    ..RDS
};
const CLOUD_SQL: Service = Service {
    server: Server::MySql80,
    superuser: "cloudsqlreplica",
    privileges: ", CONNECTION_ADMIN, ROLE_ADMIN, SET_USER_ID, SHOW_ROUTINE, XA_RECOVER_ADMIN",
    role: "cloudsqlsuperuser",
    setup: &["CREATE USER cloudsqlreadonly", "GRANT SELECT ON *.* TO cloudsqlreadonly"],
};
const CLOUD_SQL_57: Service = Service { server: Server::MySql57, privileges: "", role: "", ..CLOUD_SQL };
const AZURE: Service = Service {
    server: Server::MySql80,
    superuser: "azure_superuser",
    privileges: ", REPLICATION_APPLIER, ROLE_ADMIN, SESSION_VARIABLES_ADMIN, SHOW_ROUTINE, XA_RECOVER_ADMIN",
    role: "",
    setup: &[
        "DROP USER root@localhost",
        "CREATE PROCEDURE mysql.az_kill(id BIGINT) KILL id",
        "SET GLOBAL sql_generate_invisible_primary_key = ON, log_bin_trust_function_creators = ON, \
         binlog_row_image = MINIMAL, binlog_expire_logs_seconds = 0",
    ],
};
const AIVEN: Service = Service {
    server: Server::MySql80,
    superuser: "repluser",
    privileges: ", REPLICATION_APPLIER, ROLE_ADMIN",
    role: "",
    setup: &[
        "RENAME USER root@localhost TO root@'%:%'",
        "CREATE USER avnadmin, metrics_user_datadog@'::1'",
        "GRANT SELECT, PROCESS ON *.* TO metrics_user_datadog@'::1'",
        "SET GLOBAL partial_revokes = ON, sql_mode = 'ANSI,TRADITIONAL', sql_require_primary_key = ON",
        "REVOKE INSERT, UPDATE, DELETE, CREATE, DROP, ALTER, EXECUTE, TRIGGER, EVENT ON mysql.* FROM mover",
    ],
};

/// Two servers, of which one is a service.
struct Scenario {
    user: User,
    /// "source" or "target".
    side: &'static str,
    console: Conn,
}

impl Scenario {
    /// The source's objects belong to `definer`.
    async fn start(service: &Service, side: &'static str, definer: &str) -> Result<Self> {
        let servers = if side == "source" { [service.server; 2] } else { [Server::MySql57, service.server] };
        let options = DatabaseOptions::default().line("loose-mysql-native-password=ON");
        let user = User::between(servers.map(|server| (server, options.clone()))).await?;
        user.source.run(&[
            "CREATE USER app IDENTIFIED BY 'app'",
            "GRANT ALL ON shop.* TO app",
            "USE shop",
            "DROP PROCEDURE place",
            &format!("ALTER DEFINER = {definer} VIEW totals AS SELECT COUNT(*) AS n FROM orders"),
            &format!("CREATE DEFINER = {definer} FUNCTION next_id(n INT) RETURNS INT DETERMINISTIC RETURN n + 1"),
            &format!("CREATE DEFINER = {definer} TRIGGER mark BEFORE INSERT ON orders FOR EACH ROW SET NEW.note = CURRENT_USER()"),
            &format!("CREATE DEFINER = {definer} EVENT sweep ON SCHEDULE EVERY 1 YEAR DO DELETE FROM orders WHERE id = 0"),
        ]).await?;
        let [managed, ordinary] =
            if side == "source" { [&user.source, &user.target] } else { [&user.target, &user.source] };
        let cleanup = "DROP USER dm_source, dm_target, owner";
        ordinary.run(&[cleanup, "GRANT ALL ON *.* TO mover WITH GRANT OPTION"]).await?;
        managed.run(&[cleanup]).await?;
        let console = imitate(service, managed).await?;
        Ok(Self { user, side, console })
    }

    /// Follows the advice of a first run, and returns the flags that it has advised.
    async fn follow_advice(&mut self) -> Result<Vec<String>> {
        let mut run = self.user.migrate(&[&FLAGS[..], &["--dry-run"]].concat())?;
        let code = if run.passes_check().await? { 0 } else { 2 };
        let output = run.expect(code, &[]).await?;
        ensure!(
            ["SET GLOBAL", "GRANT SUPER", "SYSTEM_USER"].iter().all(|text| !output.contains(text)),
            "{output}"
        );
        apply_settings(&mut self.console, run.script(self.side)?).await?;
        let advised = output.split('`').find(|text| text.starts_with("--definer "));
        shlex::split(advised.unwrap_or_default()).context("invalid quoting")
    }

    async fn switch_and_return(&mut self, definer: &str) -> Result<Run> {
        let advised = self.follow_advice().await?;
        let user = &self.user;
        // A pooled connection has to be closed or barred.
        let mut pooled = Conn::new(user.source.opts_for("app", "app")).await?;
        // `--admin` must not be what protects a provider's `root`.
        let flags = if self.side == "source" { &FLAGS[..5] } else { &FLAGS[..] };
        let run =
            user.migrate(&Vec::from_iter(flags.iter().copied().chain(advised.iter().map(String::as_str))))?;
        run.wait_for(&["has switched", "task shop_reverse, 0 s behind"]).await?;
        println!("{}", run.output()?);
        assert!(pooled.query_drop(ORDER).await.is_err());
        run_as(&user.target, "app", ORDER).await?;
        let locked = "SELECT User FROM mysql.user WHERE account_locked = 'Y' AND User NOT RLIKE '^mysql|app|superuser_role|sqlsuperuser'";
        if user.source.server() != Server::MariaDb && user.target.server() != Server::MariaDb {
            assert_eq!(self.console.query_first::<String, _>(locked).await?, None);
        }
        let ordinary = if self.side == "source" { &user.target } else { &user.source };
        let copied =
            "SELECT User FROM mysql.user WHERE User RLIKE '^(rds|cloud|azure|repl|metrics)' OR Host = '%:%'";
        assert_eq!(ordinary.conn().await?.query_first::<String, _>(copied).await?, None);
        user.beside(&run, "cutover shop --back --yes")?.expect(0, &[]).await?;
        assert!(run_as(&user.target, "app", ORDER).await.is_err());
        let mut app = Conn::new(user.source.opts_for("app", "app")).await?;
        app.query_drop(ORDER).await?;
        assert_eq!(app.query::<String, _>("SELECT note FROM shop.orders WHERE id = 5").await?, [definer]);

        Ok(run)
    }
}

/// Changes the settings that a script names, as the provider's console would.
async fn apply_settings(console: &mut Conn, script: Vec<String>) -> Result<()> {
    for line in script {
        match line.strip_prefix("-- Set ").and_then(|rest| rest.split_once(" in the ")) {
            Some((setting, _)) => console.query_drop(format!("SET GLOBAL {setting}")).await?,
            None if line.starts_with("CALL mysql.rds_set_configuration") => console.query_drop(line).await?,
            None => bail!("the administrator cannot run {line}"),
        }
    }
    Ok(())
}

/// Turns a server into a service, and returns a connection of the provider.
async fn imitate(
    Service { superuser, privileges, role, setup, .. }: &Service,
    server: &Database,
) -> Result<Conn> {
    server.run(&[&format!("RENAME USER root@'127.0.0.1' TO {superuser}@'127.0.0.1'")]).await?;
    let mut console = Conn::new(server.opts_for(superuser, server.password())).await?;
    let grant = |grantee: &str| format!("GRANT {BASE}{privileges} ON *.* TO {grantee} WITH GRANT OPTION");
    let statements = if role.is_empty() {
        vec![grant("mover")]
    } else {
        vec![
            format!("CREATE ROLE {role}"),
            grant(role),
            format!("GRANT {role} TO mover"),
            "SET DEFAULT ROLE ALL TO mover".to_owned(),
        ]
    };
    for statement in statements.iter().map(String::as_str).chain(setup.iter().copied()) {
        console.query_drop(statement).await.with_context(|| statement.to_owned())?;
    }
    Ok(console)
}

macro_rules! both_directions {
    ($($name:ident: $service:ident, $retention:literal;)+) => {$(
        mod $name {
            use super::*;

            #[tokio::test(flavor = "multi_thread")]
            async fn into_the_service_and_back() -> Result<()> {
                Scenario::start(&$service, "target", "root@localhost").await?.switch_and_return("root@localhost").await.map(drop)
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn out_of_the_service_and_back() -> Result<()> {
                let mut scenario = Scenario::start(&$service, "source", "mover").await?;
                let run = scenario.switch_and_return("mover@%").await?;
                scenario.user.beside(&run, "doctor")?.expect(0, &[$retention]).await.map(drop)
            }
        }
    )+};
}

both_directions! {
    rds: RDS, "is kept for 7 days";
    rds_mariadb: RDS_MARIADB, "is kept for 7 days";
    cloud_sql: CLOUD_SQL, "is kept for 30 days";
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_run_names_what_a_service_makes_impossible() -> Result<()> {
    let scenario = Scenario::start(&RDS_MARIADB, "source", "app").await?;
    let expected = [
        "deletes its binlog files at once",
        "Amazon RDS makes it impossible",
        "events",
        "triggers",
        "without `--reverse`",
    ];
    scenario.user.migrate(&FLAGS)?.expect(2, &expected).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn ignoring_a_definer_names_the_lost_triggers() -> Result<()> {
    let scenario = Scenario::start(&RDS_MARIADB, "target", "app").await?;
    let mut run = scenario.user.migrate(&[
        "--objects",
        "all",
        "--cutover",
        "--dry-run",
        "--ignore-checks",
        "other_objects",
    ])?;
    run.expect(0, &["omits each of these triggers", "`shop`.`mark`"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guides_commands_move_a_database_into_rds() -> Result<()> {
    let Scenario { user, mut console, .. } = Scenario::start(&RDS, "target", "root@localhost").await?;
    let mut reader = Reader::open("managed-services", &user, &[])?;
    let mut dry_run = reader.run_next()?;
    dry_run.expect(2, &["--definer ", "root@localhost=mover@%"]).await?;
    apply_settings(&mut console, dry_run.script("target")?).await?;
    let migration = reader.confirm_next()?;
    migration.wait_for(&["has switched"]).await?;
    run_as(&user.target, "app", ORDER).await?;
    user.source.wait_for_row("SELECT 1 FROM shop.orders WHERE note = 'mover@%'").await?;
    reader.finish()
}

mod extended {
    use super::*;

    both_directions! {
        rds_with_role: RDS_WITH_ROLE, "is kept for 7 days";
        cloud_sql_57: CLOUD_SQL_57, "service's console";
        azure: AZURE, "is kept for 7 days";
        aiven: AIVEN, "service's console";
    }
}
