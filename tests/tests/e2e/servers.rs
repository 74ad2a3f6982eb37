//! The test servers run under the conditions that the manual describes.

use std::path::Path;

use anyhow::Result;
use dm_tests::{
    Database, DatabaseOptions, SOURCE_GLOBAL_PRIVILEGES, SOURCE_PRIVILEGES, SOURCE_USER, Server,
    TARGET_PRIVILEGES, TARGET_USER, pairs,
};
use mysql_async::{Conn, prelude::Queryable as _};

fn manual_page(name: &str) -> String {
    let tests = std::env::var("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR");
    std::fs::read_to_string(Path::new(&tests).join("../docs").join(name)).unwrap()
}

/// Starts `server`, and checks its version, collation and time zone, and that the test accounts have limited
/// privileges.
async fn assert_realistic_settings(server: Server, version: &str, collation: &str) -> Result<()> {
    let database = Database::start(server, DatabaseOptions::default()).await?;
    for user in [SOURCE_USER, TARGET_USER] {
        let mut conn = Conn::new(database.opts_for(user, database.password())).await?;
        let settings = "SELECT VERSION(), @@collation_server, \
                        UNIX_TIMESTAMP('2025-07-01') - UNIX_TIMESTAMP('2025-01-01') - 181 * 86400";
        let found: (String, String, i64) = conn.query_first(settings).await?.unwrap();
        assert!(found.0.contains(version), "{found:?}");
        assert_eq!((found.1.as_str(), found.2), (collation, -3600), "collation and daylight saving time");
        for forbidden in
            ["SELECT * FROM mysql.user", "SET GLOBAL max_connections = 300", "SHOW ENGINE INNODB STATUS"]
        {
            let error = conn.query_drop(forbidden).await.unwrap_err();
            let denied = matches!(&error, mysql_async::Error::Server(e) if matches!(e.code, 1142 | 1227));
            assert!(denied, "{user}: {forbidden}: {error}");
        }
        assert_eq!(conn.query_drop("CREATE DATABASE shop").await.is_ok(), user == TARGET_USER, "{user}");
    }
    Ok(())
}

#[tokio::test]
async fn mysql_57_has_realistic_settings() -> Result<()> {
    assert_realistic_settings(Server::MySql57, "5.7.", "latin1_swedish_ci").await
}

#[tokio::test]
async fn mysql_80_has_realistic_settings() -> Result<()> {
    assert_realistic_settings(Server::MySql80, "8.0.", "utf8mb4_0900_ai_ci").await
}

#[tokio::test]
async fn mysql_84_has_realistic_settings() -> Result<()> {
    assert_realistic_settings(Server::MySql84, "8.4.", "utf8mb4_0900_ai_ci").await
}

#[tokio::test]
async fn mariadb_10_5_has_realistic_settings() -> Result<()> {
    assert_realistic_settings(Server::MariaDb105, "10.5.", "utf8mb4_general_ci").await
}

#[test]
fn the_accounts_have_the_privileges_of_the_cluster_guide() {
    let page = manual_page("guides/high-availability.md");
    let documented: Vec<&str> = page.lines().filter(|line| line.starts_with("GRANT ")).collect();
    let grant = |privileges: &str, object: &str| format!("GRANT {privileges} ON {object} TO dm@'%';");
    let granted = [
        grant(SOURCE_GLOBAL_PRIVILEGES, "*.*"),
        grant(SOURCE_PRIVILEGES, "shop.*"),
        grant(TARGET_PRIVILEGES, "shop.*"),
        grant(TARGET_PRIVILEGES, "dm_meta.*"),
    ];
    assert_eq!(documented, granted);
}

#[test]
fn the_manual_lists_the_tested_pairs() {
    let page = manual_page("reference/servers.md");
    let title =
        |server: Server| server.name().replace("mysql-", "MySQL ").replace("mariadb", "MariaDB 10.11");
    for (source, target) in pairs::ALL {
        let row = format!("| {} | {} |", title(source), title(target));
        assert!(page.contains(&row), "docs/reference/servers.md lacks {row}");
    }
}
