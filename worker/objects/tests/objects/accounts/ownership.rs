//! The task changes only accounts that it has created and that are still locked.
use dm_tests::Server;

use super::fixture::*;

const INSERT: &str = "INSERT INTO shop.t VALUES ()";
const DELETE: &str = "DELETE FROM shop.t";

async fn only_held_accounts_follow(server: Server) {
    let f = Fixture::start(server, server).await;
    create_users(&f.source, "app dropped disabled").await;
    run(
        &f.source,
        "CREATE USER open; CREATE ROLE r; GRANT r TO app, open; GRANT DROP ON shop.* TO r;
        GRANT PROCESS ON *.* TO app;
        GRANT INSERT, UPDATE, UPDATE (a) ON shop.t TO app, dropped, disabled WITH GRANT OPTION",
    )
    .await;
    set_default_role(&f.source, "r", "app").await;
    f.task.assert_converges().await;
    without_hashes(query(&f.target, "SELECT record FROM dm_meta.t_accounts").await);

    run(&f.target, "GRANT INSERT ON other.* TO app").await;
    run(
        &f.source,
        "ALTER USER app IDENTIFIED BY 'new'; REVOKE INSERT, UPDATE, GRANT OPTION ON shop.t FROM app;
        REVOKE r FROM app;
        REVOKE PROCESS ON *.* FROM app; GRANT DELETE, UPDATE (a) ON shop.t TO app; DROP USER dropped;
        ALTER USER disabled ACCOUNT LOCK",
    )
    .await;
    let differing: Vec<String> = f.task.diff().await.1.into_iter().map(|object| object.name).collect();
    assert_eq!(differing, ["app@%", "dropped@%"]);
    f.task.assert_converges().await;
    assert_eq!(f.unlock().await, ["app", "open"]);
    assert_eq!(attempt(&f.target, "open", "", "DO 1").await, Ok(()));
    let allowed = "DELETE FROM shop.t; UPDATE shop.t SET a = 1; INSERT INTO other.t VALUES ()";
    assert_eq!(attempt(&f.target, "app", "new", allowed).await, Ok(()));
    for revoked in [INSERT, "TRUNCATE shop.t"] {
        assert_eq!(attempt(&f.target, "app", "new", revoked).await, Err(1142));
    }

    run(
        &f.source,
        "ALTER USER app IDENTIFIED BY 'newer'; REVOKE DELETE ON shop.t FROM app; GRANT INSERT ON shop.* TO r",
    )
    .await;
    let lines = f.task.copy().await;
    line_with(&lines, "also has DELETE");
    line_with(&lines, "lacks INSERT");
    assert_eq!(attempt(&f.target, "app", "new", DELETE).await, Ok(()));
}

#[tokio::test]
async fn only_held_accounts_follow_on_mysql() {
    Box::pin(only_held_accounts_follow(Server::MySql80)).await;
}

#[tokio::test]
async fn existing_accounts_are_neither_changed_nor_shadowed() {
    let f = Fixture::start(Server::MySql57, Server::MariaDb).await;
    create_users(&f.source, "app admin@127.0.0.1").await;
    run(&f.source, "GRANT INSERT ON shop.* TO app, admin@127.0.0.1").await;
    run(
        &f.target,
        "CREATE USER admin; CREATE USER app IDENTIFIED BY 'x' ACCOUNT LOCK; GRANT DELETE ON shop.* TO app",
    )
    .await;
    // The grant on `shop` hides this grant.
    run(&f.target, "GRANT INSERT ON `sh%`.* TO app").await;
    let untouched = binlog_end(&f.target).await;
    let lines = f.task.copy().await;
    assert!(f.unlock().await.is_empty());
    assert_eq!(binlog_end(&f.target).await, untouched);
    line_with(&lines, "has another password, also has DELETE ON `shop`.*, lacks INSERT ON `shop`.*");
    assert!(line_with(&lines, "would lock out clients of admin@%").is_blocker());
    follow_advice(&f.target, &lines).await;
    run(&f.target, "REVOKE INSERT ON `sh%`.* FROM app").await;
    f.task.assert_converges().await;
}

#[tokio::test]
async fn an_interrupted_copy_adopts_only_its_own_accounts() {
    let f = Fixture::start(Server::MariaDb, Server::MariaDb).await;
    create_users(&f.source, "app ours theirs").await;
    run(&f.source, "GRANT INSERT ON shop.* TO app").await;
    f.task.assert_converges().await;
    // Later versions must keep reading this form.
    let stored =
        query(&f.target, "SELECT REGEXP_REPLACE(record, '[0-9]+', '1') FROM dm_meta.t_accounts").await;
    let expected = concat!(
        r#"{"created":true,"claims":[{"source":"s","unlock":true,"rights":["INSERT ON `shop`.*"]}],"#,
        r#""target_password_changed":"1","source_password_changed":"1"}"#
    );
    assert_eq!(stored, [expected]);
    // The constraint stops the copy between CREATE USER and the record of its success.
    run(
        &f.target,
        "ALTER TABLE dm_meta.t_accounts ADD CONSTRAINT stop CHECK (user = 'app' OR \
     record LIKE '%created\":false%')",
    )
    .await;
    run(&f.source, "GRANT INSERT ON shop.* TO ours, theirs").await;
    assert!(f.task.try_copy().await.unwrap_err().to_string().contains("cannot record account ours@%"));
    run(
        &f.target,
        "ALTER TABLE dm_meta.t_accounts DROP CONSTRAINT stop; DROP USER theirs;
        CREATE USER theirs ACCOUNT LOCK",
    )
    .await;
    line_with(&f.task.copy().await, "theirs@% has another password");
    assert_eq!(f.unlock().await, ["app", "ours"]);
    assert!(is_allowed(&f.target, "ours", INSERT).await);
}

#[tokio::test]
async fn sources_share_an_account() {
    let f = Fixture::start(Server::MariaDb, Server::MariaDb).await;
    let shard = start(Server::MySql57).await;
    let second = Task::new("shard", &shard, &f.target, ["old_crm", "new_crm"]);
    create_users(&f.source, "app").await;
    run(&f.source, "GRANT INSERT, UPDATE ON shop.* TO app").await;
    run(
        &shard,
        "GRANT SELECT ON *.* TO mover; CREATE USER app IDENTIFIED BY 'x';
        GRANT INSERT, DELETE ON shop.* TO app",
    )
    .await;
    f.task.assert_converges().await;
    line_with(&second.copy().await, "has another password.");
    f.task.assert_converges().await;
    run(&f.source, "DROP USER app").await;
    f.task.assert_converges().await;
    assert_eq!(
        query(
            &f.target,
            "SELECT CONCAT(Insert_priv, Update_priv, Delete_priv) FROM mysql.db WHERE user = 'app'"
        )
        .await,
        ["YNY"]
    );
    second.assert_converges().await;
    assert_eq!(f.unlock().await, ["app"]);
    assert_eq!(attempt(&f.target, "app", "x", INSERT).await, Ok(()));
}

#[tokio::test]
async fn a_password_that_the_operator_has_set_becomes_outdated() {
    let f = Fixture::start(Server::MySql84, Server::MariaDb).await;
    run(
        &f.source,
        "SET timestamp = UNIX_TIMESTAMP() - 60; CREATE USER app IDENTIFIED BY 'x';
        GRANT INSERT ON shop.* TO app",
    )
    .await;
    line_with(&f.task.copy().await, "cannot be copied");
    run(&f.target, "SET timestamp = UNIX_TIMESTAMP() - 60; ALTER USER app IDENTIFIED BY 'x'").await;
    f.task.assert_converges().await;
    run(&f.source, &format!("ALTER USER app IDENTIFIED BY '{PASSWORD}'")).await;
    let lines = f.task.copy().await;
    assert!(line_with(&lines, "has changed on the source").is_blocker());
    follow_advice(&f.target, &lines).await;
    f.task.assert_converges().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn only_held_accounts_follow_on_mariadb() {
        Box::pin(only_held_accounts_follow(Server::MariaDb)).await;
    }
}
