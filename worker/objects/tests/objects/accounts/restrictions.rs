//! Restricted accounts, and features that the target lacks.
use dm_proto::pb::DiffObjectState;
use dm_tests::{DatabaseOptions, Server};
use dm_worker_db::problem::Problem;

use super::fixture::*;

/// The task starts with the privileges for tables, and gets only what the checklist advises. It never gets SUPER.
async fn advised_privileges_suffice(source: Server, target: Server) {
    let f = Fixture::start_restricted(source, target).await;
    create_users(&f.source, "app dba").await;
    run(
        &f.source,
        "CREATE ROLE r; GRANT r TO app; GRANT ALL ON old_crm.* TO r; GRANT UPDATE (a) ON shop.t TO app;
        GRANT SELECT ON `shop%`.* TO app, dba; GRANT SUPER, FILE ON *.* TO dba",
    )
    .await;
    set_default_role(&f.source, "r", "app").await;

    assert_eq!(f.task.diff().await.1[0].state(), DiffObjectState::DiffObjectNotCompared);
    let unreadable = f.task.review().await;
    assert!(unreadable.iter().all(|line| line.name == "privileges" && line.is_blocker()));
    follow_advice(&f.source, &unreadable[..1]).await;
    follow_advice(&f.target, &unreadable[1..]).await;

    let lines = f.task.review().await;
    assert_eq!(f.task.copy().await, lines);
    let blockers: Vec<_> = lines.into_iter().filter(Problem::is_blocker).collect();
    assert!(blockers.len() == 1 && !blockers[0].statements.concat().contains("SUPER"), "{blockers:#?}");
    follow_advice(&f.target, &blockers).await;
    assert!(is_allowed(&f.target, "mover", "DELETE FROM shop.t; DELETE FROM new_crm.t").await);

    let lines = f.task.copy().await;
    assert!(
        lines.len() == 1 && !line_with(&lines, "lacks FILE ON *.*, lacks SUPER").is_blocker(),
        "{lines:#?}"
    );
    follow_advice(&f.target, &lines).await;
    f.task.assert_converges().await;
    f.unlock().await;
    assert!(is_allowed(&f.target, "app", "DELETE FROM new_crm.t; UPDATE shop.t SET a = 1").await);
}

#[tokio::test]
async fn advised_privileges_suffice_on_mysql() {
    Box::pin(advised_privileges_suffice(Server::MySql80, Server::MySql84)).await;
}

#[tokio::test]
async fn advised_privileges_suffice_on_mariadb() {
    Box::pin(advised_privileges_suffice(Server::MariaDb, Server::MariaDb)).await;
}

#[tokio::test]
async fn partial_revokes_and_mandatory_roles_keep_their_effect() {
    let f = Fixture::start(Server::MySql80, Server::MySql84).await;
    create_users(&f.source, "app dba").await;
    run(
        &f.source,
        "SET GLOBAL partial_revokes = ON; GRANT INSERT ON *.* TO app; REVOKE INSERT ON old_crm.* FROM app;
        CREATE ROLE `a,b`; GRANT DELETE ON shop.* TO `a,b`; SET GLOBAL mandatory_roles = '`a,b`@`%`';
        SET GLOBAL activate_all_roles_on_login = ON; GRANT ALL ON *.* TO dba WITH GRANT OPTION;
        ALTER USER app PASSWORD HISTORY 2 PASSWORD REUSE INTERVAL 5 DAY PASSWORD REQUIRE CURRENT
            FAILED_LOGIN_ATTEMPTS 3 PASSWORD_LOCK_TIME UNBOUNDED",
    )
    .await;
    let assert_access = async |is_global: bool| {
        f.unlock().await;
        assert!(is_allowed(&f.target, "app", "INSERT INTO shop.t VALUES (); DELETE FROM shop.t").await);
        assert!(!is_allowed(&f.target, "app", "INSERT INTO new_crm.t VALUES ()").await);
        assert_eq!(is_allowed(&f.target, "app", "INSERT INTO other.t VALUES ()").await, is_global);
        run(&f.target, "ALTER USER app ACCOUNT LOCK").await;
    };
    line_with(&f.task.copy().await, "INSERT ON *.* with a partial revoke");
    assert_access(false).await;
    run(&f.target, "SET GLOBAL partial_revokes = ON").await;
    f.task.assert_converges().await;
    assert_access(true).await;
    run(&f.source, "REVOKE INSERT ON *.* FROM app").await;
    f.task.assert_converges().await;
}

#[tokio::test]
async fn what_mysql_cannot_take_from_mariadb_is_reported() {
    let f = Fixture::start(Server::MariaDb, Server::MySql80).await;
    let long = "x".repeat(40);
    let script = format!(
        "CREATE USER app IDENTIFIED VIA unix_socket OR mysql_native_password USING \
         PASSWORD('{PASSWORD}') WITH MAX_STATEMENT_TIME 90;
        CREATE USER {long}, broken IDENTIFIED VIA mysql_native_password USING 'invalid';
        GRANT BINLOG REPLAY, CONNECTION ADMIN ON *.* TO app; GRANT ALL ON shop.* TO PUBLIC"
    );
    run(&f.source, &script).await;
    let lines = f.task.copy().await;
    line_with(
        &lines,
        "BINLOG REPLAY ON *.*, WITH MAX_STATEMENT_TIME 90.000000, authentication other than by mysql_native",
    );
    assert!(line_with(&lines, "too long").is_blocker());
    let rejected = line_with(&lines, "broken@% cannot log in");
    assert!(rejected.is_blocker());
    follow_advice(&f.target, std::slice::from_ref(rejected)).await;
    assert_eq!(f.task.copy().await.len(), 2);
    assert_eq!(f.unlock().await, ["app", "broken"]);
    for user in ["app", "broken"] {
        assert!(is_allowed(&f.target, user, "DELETE FROM shop.t").await);
    }
    assert_eq!(
        query(&f.target, "SELECT priv FROM mysql.global_grants WHERE user = 'app'").await,
        ["CONNECTION_ADMIN"]
    );
}

#[tokio::test]
async fn names_are_routed_into_a_case_insensitive_target() {
    let source = start(Server::MySql57).await;
    let target =
        start_with(Server::MariaDb, DatabaseOptions::default().line("lower-case-table-names=1")).await;
    create_databases(&source, &["shopEU", "Crm"]).await;
    create_databases(&target, &["shopEU", "Sales"]).await;
    create_users(&source, "App").await;
    run(
        &source,
        "GRANT SELECT ON *.* TO mover; CREATE TABLE shop.events (a INT); GRANT DELETE ON shop.* TO App;
        GRANT DELETE ON shopEU.* TO App; GRANT UPDATE (A) ON Crm.t TO App",
    )
    .await;
    run(&target, "GRANT ALL ON *.* TO mover WITH GRANT OPTION; CREATE TABLE other.History (a INT)").await;
    let mut task = Task::new("s", &source, &target, ["Crm", "Sales"]);
    task.route_table(["shop", "events"], ["other", "History"]);
    let f = Fixture { source, target, task };
    f.task.assert_converges().await;
    f.unlock().await;
    let allowed =
        "DELETE FROM shop.t; DELETE FROM shopEU.t; UPDATE Sales.t SET a = 1; DELETE FROM other.History";
    assert!(is_allowed(&f.target, "App", allowed).await);
    assert!(!is_allowed(&f.target, "App", "DELETE FROM other.t").await);
}
