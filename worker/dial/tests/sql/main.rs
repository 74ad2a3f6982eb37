//! Tests SQL connections against real servers.
#![allow(clippy::unwrap_used)]

mod compression;
mod variables;

use std::time::Duration;

use anyhow::Result;
use dm_dial::{DialError, Tls, connect, open};
use dm_proto::config::SourceConfig;
use dm_tests::{Authority, Certificate, Database, DatabaseOptions, Flavor, wait_until};
use mysql_async::{Conn, Error, Opts, OptsBuilder, prelude::Queryable};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

fn tls(authority: &Authority, own: Option<&Certificate>) -> Result<Tls> {
    let security = authority.security_yaml(own, "");
    let file = format!("source-id: s\nfrom: {{host: h, port: 1, user: u, security: {security}}}\n");
    Ok(SourceConfig::parse(&file)?.from.tls.unwrap().client().clone())
}

async fn start(flavor: Flavor) -> Result<(Database, Tls)> {
    let authority = Authority::new("the authority")?;
    Ok((start_with(flavor, &authority).await?, tls(&authority, None)?))
}

async fn start_with(flavor: Flavor, authority: &Authority) -> Result<Database> {
    let certificate = Some(authority.issue("a server")?);
    Database::start(flavor, DatabaseOptions { certificate, ..DatabaseOptions::default() }).await
}

/// Returns options that force TCP, which the harness does not use for a server that requires TLS.
fn tcp(database: &Database, user: &str) -> Opts {
    OptsBuilder::from_opts(database.opts_for(user, database.password())).socket(None::<String>).into()
}

/// With TLS 1.3, the server rejects the certificate only after the handshake.
#[tokio::test(flavor = "multi_thread")]
async fn rejected_client_certificate_is_not_a_lost_connection() -> Result<()> {
    let (authority, other) = (Authority::new("the authority")?, Authority::new("another one")?);
    let tls = tls(&authority, Some(&other.issue("somebody")?))?;
    for flavor in Flavor::ALL {
        let database = start_with(flavor, &authority).await?;
        let refused = connect(tcp(&database, "root"), Some(&tls)).await.unwrap_err();
        let Error::Other(reason) = &refused else { panic!("{refused:?}") };
        assert!(matches!(reason.downcast_ref(), Some(DialError::Refused(_))), "{refused:?}");
        assert!(refused.to_string().contains("check `ssl-cert`"), "{refused}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_with_sha256_password_can_log_in() -> Result<()> {
    let (safe, tls) = start(Flavor::MySql).await?;
    let clear = Database::start(Flavor::MySql, DatabaseOptions::default()).await?;
    for (database, tls) in [(&safe, Some(&tls)), (&clear, None)] {
        let create = "CREATE USER old IDENTIFIED WITH sha256_password BY 'secret'";
        database.run(&[create, "CREATE USER bare IDENTIFIED WITH sha256_password"]).await?;
        for (user, password) in [("old", "secret"), ("bare", "")] {
            let opts = |password| OptsBuilder::from_opts(tcp(database, user)).pass(Some(password));
            let mut conn = connect(opts(password), tls).await?;
            let long: Option<String> = conn.query_first("SELECT REPEAT('x', 1000000)").await?;
            assert_eq!(long.unwrap().len(), 1_000_000);
            conn.disconnect().await?;
            let refused = connect(opts("wrong"), tls).await.unwrap_err();
            assert!(matches!(&refused, Error::Server(e) if e.code == 1045), "{refused}");
        }
    }
    Ok(())
}

/// MySQL counts every login that does not succeed, even one that the client abandons.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_and_cancelled_logins_do_not_lock_an_account() -> Result<()> {
    let database = Database::start(Flavor::MySql, DatabaseOptions::default()).await?;

    for plugin in ["caching_sha2_password", "sha256_password"] {
        let policy = "FAILED_LOGIN_ATTEMPTS 3 PASSWORD_LOCK_TIME 1";
        let user = &plugin[..6];
        database.run(&[&format!("CREATE USER {user} IDENTIFIED WITH {plugin} BY 'secret' {policy}")]).await?;
        let log_in = async |password: &str| open(tcp(&database, user), &password.into(), None, &[]).await;
        let count_accepted = async |password| {
            let logins = futures::future::join_all((0..20).map(|_| log_in(password))).await;
            logins.iter().filter(|login| login.is_ok()).count()
        };

        // The policy is unknown before the first login, so one wrong password costs two failures. The first login with
        // sha256_password would cost the third.
        if plugin == "caching_sha2_password" {
            assert_eq!(count_accepted("mistyped").await, 0);
        }
        log_in("secret").await?;
        let before = database.failed_logins().await?;

        for polls in 1..30 {
            let mut login = Box::pin(log_in("secret"));
            for _ in 0..polls {
                if futures::poll!(&mut login).is_ready() {
                    break;
                }
                tokio::time::sleep(Duration::ZERO).await;
            }
        }
        assert_eq!(count_accepted("secret").await, 20);
        assert_eq!(database.failed_logins().await?, before, "{plugin}");

        database.run(&[&format!("ALTER USER {user} IDENTIFIED BY 'rotated'")]).await?;
        assert_eq!(count_accepted("secret").await, 0);
        assert_eq!(database.failed_logins().await?, before + 1, "{plugin}");
        assert_eq!(count_accepted("rotated").await, 20);
    }
    Ok(())
}

async fn count_test_user_sessions(conn: &mut Conn) -> Result<u64> {
    let sql = "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE USER = 'somebody'";
    Ok(conn.query_first(sql).await?.unwrap())
}

/// Dropping a connection closes its session on the server, even in the middle of a statement.
#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_connection_closes_its_server_session() -> Result<()> {
    let (database, tls) = start(Flavor::MariaDb).await?;
    database.create_user("somebody", database.password(), "SELECT").await?;
    let mut watching = database.conn().await?;
    let idle = connect(tcp(&database, "somebody"), Some(&tls)).await?;
    let mut busy = connect(tcp(&database, "somebody"), Some(&tls)).await?;
    assert_eq!(count_test_user_sessions(&mut watching).await?, 2);
    // The server reads nothing while it is frozen, and the driver has more to send than fits into any buffer.
    database.freeze()?;
    let text = format!("SELECT LENGTH('{}')", "x".repeat(60 << 20));
    assert!(tokio::time::timeout(Duration::from_millis(500), busy.query_drop(text)).await.is_err());
    drop((idle, busy));
    // An established connection to the server, as the kernel lists it.
    let connected = format!("0100007F:{:04X} 01 ", database.port());
    wait_until(WAIT_TIMEOUT, "our sockets are closed", || async {
        Ok(!std::fs::read_to_string("/proc/self/net/tcp")?.contains(&connected))
    })
    .await?;
    database.thaw()?;
    wait_until(WAIT_TIMEOUT, "no session is left", || async {
        let mut conn = database.conn().await?;
        Ok(count_test_user_sessions(&mut conn).await? == 0)
    })
    .await
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn full_and_cached_authentication_work_over_tls() -> Result<()> {
        for flavor in Flavor::ALL {
            let (database, tls) = start(flavor).await?;
            database.create_user("somebody", database.password(), "SELECT").await?;
            // MySQL has no cached password hash at the first login, and requires full authentication.
            for _ in 0..2 {
                let mut conn = connect(tcp(&database, "somebody"), Some(&tls)).await?;
                let cipher: Option<(String, String)> =
                    conn.query_first("SHOW SESSION STATUS LIKE 'Ssl_cipher'").await?;
                assert!(!cipher.unwrap().1.is_empty());
                let long: Option<String> = conn.query_first("SELECT REPEAT('x', 40000000)").await?;
                assert_eq!(long.unwrap().len(), 40_000_000);
                conn.disconnect().await?;
            }
            let wrong = OptsBuilder::from_opts(tcp(&database, "somebody")).pass(Some("wrong"));
            let refused = connect(wrong, Some(&tls)).await.unwrap_err();
            assert!(matches!(&refused, Error::Server(e) if e.code == 1045), "{refused}");
            let clear = connect(tcp(&database, "somebody"), None).await.unwrap_err();
            // MariaDB returns the same error as for a wrong password.
            let expected_code = if flavor == Flavor::MySql { 3159 } else { 1045 };
            assert!(matches!(&clear, Error::Server(e) if e.code == expected_code), "{clear}");
        }
        Ok(())
    }
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn accounts_of_mariadb_with_ed25519_can_log_in() -> Result<()> {
        let (encrypted, tls) = start(Flavor::MariaDb).await?;
        let plain = Database::start(Flavor::MariaDb, DatabaseOptions::default()).await?;
        for (database, tls) in [(encrypted, Some(&tls)), (plain, None)] {
            let create = "CREATE USER modern IDENTIFIED VIA ed25519 USING PASSWORD('secret')";
            database.run(&["INSTALL SONAME 'auth_ed25519'", create]).await?;
            let modern = OptsBuilder::from_opts(tcp(&database, "modern")).pass(Some("secret"));
            // One nonce in 256 ends with a zero.
            for _ in 0..800 {
                let mut conn = connect(modern.clone(), tls).await?;
                assert_eq!(conn.query_first("SELECT 1").await?, Some(1));
                conn.disconnect().await?;
            }
            let refused = connect(modern.clone().pass(Some("wrong")), tls).await.unwrap_err();
            assert!(matches!(&refused, Error::Server(error) if error.code == 1045), "{refused}");
        }
        Ok(())
    }
}
