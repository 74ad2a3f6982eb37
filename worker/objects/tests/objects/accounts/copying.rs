//! Copied users can do on the target exactly what they can do on the source.
use dm_proto::pb::DiffObjectState;
use dm_tests::{Database, Flavor, Server};
use dm_worker_objects::accounts::Account;

use super::fixture::*;

const ODD_USER: &str = r"o'd\é@`x";
const ODD_QUOTED: &str = r"`o'd\é@``x`";
const PROCEDURE: &str = "CREATE PROCEDURE shop.Pay() SQL SECURITY INVOKER DO 1";
const SETTINGS: &str = "SELECT CONCAT_WS('|', ssl_type, x509_issuer, x509_subject, max_questions, max_user_connections) \
    FROM mysql.user WHERE user = 'tls'";

async fn create_accounts(source: &Database) {
    create_users(source, &format!("app reader member tls expired owner stranger rdsadmin {ODD_QUOTED}"))
        .await;
    let script = format!(
        r"{PROCEDURE}; GRANT EXECUTE ON PROCEDURE shop.Pay TO reader; GRANT SELECT, PROCESS ON *.* TO reader, rdsadmin;
        GRANT SELECT, INSERT, DELETE ON `sho%`.* TO app WITH GRANT OPTION; GRANT INSERT ON other.* TO app, stranger;
        GRANT DELETE ON `old%`.* TO app; GRANT INSERT ON `old\_crm`.* TO app;
        GRANT SELECT (a), UPDATE (`b, c`), DELETE ON old_crm.t TO {ODD_QUOTED};
        CREATE TABLE shop.gone (a INT); GRANT SELECT ON shop.gone TO app; DROP TABLE shop.gone;
        GRANT SELECT ON shop.t TO tls, member, expired; ALTER USER owner ACCOUNT LOCK; ALTER USER expired PASSWORD EXPIRE;
        ALTER USER tls REQUIRE SUBJECT '/CN=it''s\\' AND ISSUER '/CN=ca'
            WITH MAX_QUERIES_PER_HOUR 7 MAX_USER_CONNECTIONS 3 PASSWORD EXPIRE INTERVAL 9 DAY"
    );
    run(source, &script).await;
    if source.server() != Server::MySql57 {
        run(
            source,
            "CREATE ROLE clerk, staff; GRANT INSERT ON old_crm.* TO clerk; GRANT clerk TO staff;
        GRANT staff TO member",
        )
        .await;
        set_default_role(source, "staff", "member").await;
    }
    if source.flavor() == Flavor::MySql && source.server() != Server::MySql57 {
        run(
            source,
            "CREATE ROLE sweeper; GRANT DELETE ON shop.t TO sweeper; GRANT sweeper TO member;
        SET DEFAULT ROLE ALL TO member",
        )
        .await;
    }
}

async fn assert_same_access(f: &Fixture) {
    let mut probes = vec!["CALL shop.Pay()".to_owned()];
    for table in ["shop.t", "shop2.t", "old_crm.t"] {
        let forms = [
            "SELECT a FROM ?",
            "SELECT * FROM ?",
            "INSERT INTO ? VALUES ()",
            "UPDATE ? SET `b, c` = 1",
            "DELETE FROM ?",
        ];
        probes.extend(forms.map(|form| form.replace('?', table)));
    }
    create_databases(&f.source, &["shop2"]).await;
    create_databases(&f.target, &["shop2"]).await;
    for user in ["app", "reader", "member", ODD_USER] {
        for probe in &probes {
            let on_target = is_allowed(&f.target, user, &probe.replace("old_crm", "new_crm")).await;
            assert_eq!(on_target, is_allowed(&f.source, user, probe).await, "{user}: {probe}");
        }
    }
    assert!(!is_allowed(&f.target, "app", "INSERT INTO other.t VALUES ()").await);
    assert_eq!(attempt(&f.target, "tls", PASSWORD, "DO 1").await, Err(WRONG_PASSWORD));
    assert_eq!(query(&f.target, SETTINGS).await, [r"SPECIFIED|/CN=ca|/CN=it's\|7|3"]);
}

async fn copy_between(source: Server, target: Server, hashes_move: bool) {
    let mut f = Fixture::start(source, target).await;
    create_accounts(&f.source).await;
    f.task.definers = ["owner@%", "root@127.0.0.1"].map(Account::parse).into();

    let untouched = binlog_end(&f.target).await;
    assert_eq!(f.task.review().await.is_empty(), hashes_move);
    let (compared, missing) = f.task.diff().await;
    assert!(compared >= 7 && compared == missing.len() as u64, "{missing:#?}");
    assert!(missing.iter().all(|object| object.state() == DiffObjectState::DiffObjectMissing));
    assert!(f.unlock().await.is_empty());
    assert_eq!(binlog_end(&f.target).await, untouched);

    let (lines, concurrent) = tokio::join!(f.task.copy(), f.task.copy());
    assert_eq!(lines, concurrent);
    assert!(!line_with(&lines, "lacks EXECUTE ON PROCEDURE").is_blocker());
    run(&f.target, PROCEDURE).await;
    if !hashes_move {
        let lines = f.task.copy().await;
        assert!(line_with(&lines, "app@%").is_blocker() && line_with(&lines, "reader@%").is_blocker());
        for guess in ["", PASSWORD] {
            assert_eq!(attempt(&f.target, "app", guess, "DO 1").await, Err(WRONG_PASSWORD));
        }
        follow_advice(&f.target, &lines).await;
    }
    f.task.assert_converges().await;
    let settled = binlog_end(&f.target).await;
    f.task.assert_converges().await;
    assert_eq!(binlog_end(&f.target).await, settled);

    assert!(matches!(attempt(&f.target, "app", PASSWORD, "DO 1").await, Err(3118 | 4151)), "app is locked");
    assert_eq!(f.unlock().await, ["app", "expired", "member", ODD_USER, "reader", "tls"]);
    let others = "SELECT user FROM mysql.user WHERE user IN ('owner', 'stranger', 'rdsadmin')";
    assert_eq!(query(&f.target, others).await, ["owner"]);
    assert_same_access(&f).await;
    if hashes_move {
        assert!(matches!(attempt(&f.target, "expired", PASSWORD, "DO 1").await, Err(1820 | 1862)));
    }
    f.task.assert_converges().await;

    // The reverse task finds the original accounts, and has nothing to change or to report.
    let reverse = Task::new("back", &f.target, &f.source, ["new_crm", "old_crm"]);
    run(&f.source, "REVOKE SELECT ON `%`.* FROM mover").await;
    let lines = reverse.review().await;
    assert!(line_with(&lines, "`dm_meta`").is_blocker());
    follow_advice(&f.source, &lines).await;
    let untouched = binlog_end(&f.source).await;
    assert_eq!(reverse.copy().await, []);
    assert_eq!(binlog_end(&f.source).await, untouched);
}

macro_rules! pairs {
    ($($name:ident: $source:ident, $target:ident, $hashes_move:literal;)*) => {$(
        #[tokio::test]
        async fn $name() {
            Box::pin(copy_between(Server::$source, Server::$target, $hashes_move)).await;
        }
    )*};
}

pairs! {
    mysql_57_to_mysql_80: MySql57, MySql80, true;
    mysql_57_to_mysql_84: MySql57, MySql84, false;
    mysql_80_to_mysql_84: MySql80, MySql84, true;
    mysql_80_to_mysql_57: MySql80, MySql57, false;
    mysql_84_to_mariadb: MySql84, MariaDb, false;
    mariadb_to_mysql_80: MariaDb, MySql80, true;
    mysql_84_to_mysql_97: MySql84, MySql97, true;
    mariadb_10_5_to_11_8: MariaDb105, MariaDb118, true;
}
