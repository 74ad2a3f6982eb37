//! `can_write` agrees with what happens when a user tries to write.
use std::collections::BTreeMap;

use dm_schema::TableName;
use dm_tests::{Database, Flavor, Server};
use dm_worker_objects::accounts::{Login, read_logins};
use mysql_async::{Conn, Error};

use super::fixture::*;

const INSERT: &str = "INSERT INTO shop.t VALUES ()";

/// A user, its grant, and its best attempt to change `shop.t` or the database `fresh`.
const CASES: [(&str, &str, &str); 19] = [
    ("u_global", "INSERT ON *.*", INSERT),
    ("u_pattern", "INSERT ON `s_o%`.*", INSERT),
    ("u_escaped", r"INSERT ON `s\_op`.*", INSERT),
    ("u_table", "DELETE ON shop.t", "DELETE FROM shop.t"),
    ("u_column", "UPDATE (a) ON shop.t", "UPDATE shop.t SET a = 1"),
    ("u_ddl", "DROP ON shop.t", "TRUNCATE shop.t"),
    ("u_creator", "CREATE ON fresh.*", "CREATE TABLE fresh.n (a INT)"),
    ("u_reader", "SELECT, SHOW VIEW, LOCK TABLES ON shop.*", INSERT),
    ("u_neighbour", "ALL ON other.*", INSERT),
    ("u_excluded", "INSERT ON shop.excluded", INSERT),
    ("u_caller", "EXECUTE ON PROCEDURE api.Strong", "CALL api.Strong()"),
    ("u_chain", "EXECUTE ON PROCEDURE api.chained", "CALL api.chained()"),
    ("u_weak", "EXECUTE ON PROCEDURE api.weak", "CALL api.weak()"),
    ("u_invoker", "EXECUTE ON PROCEDURE api.own", "CALL api.own()"),
    ("u_view", "INSERT ON api.plain", "INSERT INTO api.plain VALUES (1)"),
    ("u_view_reader", "SELECT ON api.plain", "INSERT INTO api.plain VALUES (1)"),
    ("u_function", "SELECT ON api.nested", "SELECT * FROM api.nested"),
    ("u_trigger", "INSERT ON api.t", "INSERT INTO api.t VALUES ()"),
    ("u_namesake", "INSERT ON shop.*", INSERT),
];

async fn create_cases(server: &Database) {
    create_databases(server, &["api", "fresh"]).await;
    create_users(server, &CASES.map(|(user, ..)| user).join(" ")).await;
    create_users(server, "u_namesake@127.0.0.1").await;
    let function =
        format!("CREATE FUNCTION api.bump() RETURNS INT DETERMINISTIC BEGIN {INSERT}; RETURN 1; END");
    server.run(&[&function]).await.unwrap();
    let script = format!(
        "CREATE TABLE shop.excluded (a INT); CREATE PROCEDURE api.Strong() {INSERT};
        CREATE DEFINER = u_caller PROCEDURE api.chained() CALL api.Strong();
        GRANT EXECUTE ON PROCEDURE api.chained TO u_caller;
        CREATE DEFINER = u_weak PROCEDURE api.weak() {INSERT}; CREATE PROCEDURE api.own() SQL SECURITY INVOKER {INSERT};
        CREATE VIEW api.plain AS SELECT a FROM shop.t; CREATE VIEW api.counting AS SELECT api.bump() AS n;
        CREATE VIEW api.nested AS SELECT n FROM api.counting;
        CREATE TRIGGER api.g AFTER INSERT ON api.t FOR EACH ROW {INSERT}"
    );
    run(server, &script).await;
    for (user, grant, _) in CASES {
        run(server, &format!("GRANT {grant} TO {user}")).await;
    }
}

/// Returns the logins by user name. Of several hosts, the one that sorts last remains: 127.0.0.1 instead of `%`.
async fn logins(server: &Database) -> mysql_async::Result<BTreeMap<String, Login>> {
    let mut conn = Conn::new(server.opts_for("mover", PASSWORD)).await?;
    let logins =
        read_logins(&mut conn, &[TableName::new("shop", "t"), TableName::schema_only("fresh")], &[]).await?;
    Ok(logins.into_iter().map(|login| (login.account.user.clone(), login)).collect())
}

async fn assert_writes(server: &Database, user: &str, script: &str, expected: bool) {
    assert_eq!(is_allowed(server, user, script).await, expected, "{user}");
    assert_eq!(logins(server).await.unwrap()[user].can_write, expected, "{user}");
}

async fn check_common_cases(server: Server) -> Database {
    let server = start(server).await;
    create_cases(&server).await;
    run(&server, "GRANT SELECT ON mysql.user TO mover; GRANT SELECT, TRIGGER, EXECUTE ON shop.* TO mover")
        .await;
    assert!(matches!(logins(&server).await, Err(Error::Server(error)) if error.code == 1142));
    run(&server, "GRANT SELECT ON mysql.* TO mover").await;
    let restricted = logins(&server).await.unwrap();
    run(&server, "GRANT SELECT, TRIGGER, SHOW VIEW ON *.* TO mover").await;
    let exact = logins(&server).await.unwrap();
    for (user, _, script) in CASES {
        let writes = is_allowed(&server, user, script).await;
        assert_eq!(exact[user].can_write, writes, "{user}");
        assert!(restricted[user].can_write || !writes, "{user}");
    }
    assert!(restricted["u_neighbour"].can_write && !restricted["u_reader"].can_write);
    let system = &exact[if server.flavor() == Flavor::MariaDb { "mariadb.sys" } else { "mysql.sys" }];
    assert!(system.is_system && system.locked && !exact["root"].is_system && !exact["root"].locked);
    if server.server() != Server::MySql57 {
        run(
            &server,
            "CREATE ROLE r1, r2; GRANT INSERT ON shop.t TO r1; GRANT r1 TO r2; GRANT r2 TO u_invoker",
        )
        .await;
        assert_writes(&server, "u_invoker", &format!("SET ROLE r2; {INSERT}"), true).await;
    }
    server
}

#[tokio::test]
async fn writers_of_mysql_57() {
    let server = Box::pin(check_common_cases(Server::MySql57)).await;
    run(&server, "SET GLOBAL check_proxy_users = ON, GLOBAL mysql_native_password_proxy_users = ON;
        INSERT INTO mysql.proxies_priv (Host, User, Proxied_host, Proxied_user) VALUES ('%', 'u_reader', '%', 'u_global');
        FLUSH PRIVILEGES").await;
    assert_writes(&server, "u_reader", INSERT, true).await;
}

#[tokio::test]
async fn writers_of_mysql_84() {
    let server = Box::pin(check_common_cases(Server::MySql84)).await;
    run(
        &server,
        "SET GLOBAL partial_revokes = ON; REVOKE INSERT ON shop.* FROM u_global;
        REVOKE INSERT ON fresh.* FROM u_global",
    )
    .await;
    assert_writes(&server, "u_global", "INSERT INTO api.t VALUES ()", true).await;
    run(&server, "DROP DATABASE api; GRANT SYSTEM_USER ON *.* TO r1; FLUSH PRIVILEGES").await;
    assert_writes(&server, "u_global", INSERT, false).await;
    assert_writes(&server, "u_pattern", INSERT, false).await;
    let found = logins(&server).await.unwrap();
    assert!(found["u_invoker"].has_system_user && !found["u_global"].has_system_user);
    run(&server, "REVOKE SYSTEM_USER ON *.* FROM r1; SET GLOBAL mandatory_roles = 'unknown@localhost, r2'")
        .await;
    assert_writes(&server, "u_reader", &format!("SET ROLE r2; {INSERT}"), true).await;
}

#[tokio::test]
async fn writers_of_mariadb() {
    let server = Box::pin(check_common_cases(Server::MariaDb)).await;
    assert!(!logins(&server).await.unwrap().contains_key("r1"));
    run(&server, "GRANT INSERT ON shop.* TO PUBLIC").await;
    assert_writes(&server, "u_neighbour", INSERT, true).await;
}
