//! The sources of passwords, IPv6 and `ssl-mode`.

use anyhow::Result;
use dm_tests::{Authority, DatabaseOptions, Server};

use super::user::{PASSWORD, User, url};

#[tokio::test(flavor = "multi_thread")]
async fn passwords_come_from_the_environment_or_an_option_file_and_may_change() -> Result<()> {
    let user = User::new().await?;
    let source = format!("mysql://mover@127.0.0.1:{}/shop", user.source.port());
    // This form of an IPv6 address reaches a server that listens only on IPv4.
    let target = format!("mysql://mover@[::ffff:127.0.0.1]:{}", user.target.port());
    let migrate = |variables: &[&str]| user.dmctl(variables, &["migrate", &source, &target, "--once"]);
    migrate(&[])?.expect(2, &["cannot connect to the source", "Access denied", "DM_SOURCE_PASSWORD"]).await?;
    let both = format!("MYSQL_PWD={PASSWORD}");
    migrate(&[&both, "DM_TARGET_PASSWORD=hunter2-wrong"])?
        .expect(2, &["cannot connect to the target"])
        .await?;
    migrate(&[&both])?.expect(0, &["[::ffff:127.0.0.1]", "not encrypted", "all equal"]).await?;

    user.source.run(&["ALTER USER mover IDENTIFIED BY 'hunter2 #a'", "CALL shop.place()"]).await?;
    user.target.run(&["ALTER USER mover IDENTIFIED BY '0123'"]).await?;
    let file = "\u{feff}[client]\r\npassword = \"hunter2 #a\" # old\r\n[client_target]\r\npassword=0123\r\n";
    std::fs::write(user.path(".my.cnf"), file)?;
    migrate(&[])?.expect(0, &["Resumed", "4 rows", "all equal"]).await?;
    let file = "[client]\nuser=root\npassword=other\nssl-ca=\n[client_source]\npassword='hunter2 #a'\n[client_target]\npassword=0123\n";
    std::fs::write(user.path(".my.cnf"), file)?;
    user.dmctl(
        &[],
        &[
            "migrate",
            &source,
            &target,
            "--dry-run",
            "--tables",
            "orders, ",
            "--objects=views,",
            "--overwrite",
        ],
    )?
    .expect(0, &["1 table"])
    .await?;
    user.dmctl(&[], &["migrate", &source, &target, "--dry-run", "--tables", ","])?
        .expect(2, &["--tables"])
        .await?;
    let mut printed = user.dmctl(&[], &["migrate", "--print-config", &source, &target])?;
    printed.expect(0, &[&format!("port: {}", user.source.port()), "# task.yaml"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn ssl_modes_have_the_meaning_of_mysql() -> Result<()> {
    let authority = Authority::new("company")?;
    let secure = DatabaseOptions { certificate: Some(authority.issue("localhost")?), ..Default::default() };
    let user =
        User::between([(Server::MariaDb, secure), (Server::MariaDb, DatabaseOptions::default())]).await?;
    user.grant_everything().await?;
    let (ca, other) = (user.path("ca.pem"), user.path("other.pem"));
    std::fs::write(&ca, &authority.pem)?;
    std::fs::write(&other, Authority::new("other")?.pem)?;
    let identity = format!("shop?ssl-mode=VERIFY_IDENTITY&ssl-ca={ca}");
    for (paths, code, expected) in [
        (["shop", ""], 0, ", TLS"),
        (["shop?ssl-mode=DISABLED", ""], 2, "cannot connect to the source"),
        (["shop", "?ssl-mode=REQUIRED"], 2, "cannot connect to the target"),
        ([&format!("shop?ssl-ca={ca}"), ""], 0, ", TLS"),
        ([&format!("shop?ssl-ca={other}"), ""], 2, "not issued by a CA"),
        ([&identity, ""], 2, "not valid for name"),
    ] {
        user.migrate_with(&[], paths, &["--dry-run"])?.expect(code, &[expected]).await?;
    }
    let (source, target) =
        (url(&user.source, &identity).replace("127.0.0.1", "localhost"), url(&user.target, ""));
    for start in ["Checked", "Resumed   task shop\n"] {
        user.dmctl(&[], &["migrate", &source, &target, "--once"])?.expect(0, &[start, "all equal"]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_option_file_that_demands_tls_never_leads_to_plaintext() -> Result<()> {
    let user = User::new().await?;
    for (options, code, expected) in [
        ("[client]\nssl", 2, "cannot connect to the source"),
        ("[client-mariadb]\nssl-verify-server-cert", 2, "needs `ssl-ca`"),
        ("[client_target]\nssl-crl=list", 2, "`ssl-crl` concerns security"),
        ("[client]\nssl\nskip-ssl\n[mysqld]\nssl", 0, "not encrypted"),
    ] {
        std::fs::write(user.path(".my.cnf"), [b"# Caf\xe9\n", options.as_bytes()].concat())?;
        user.migrate(&["--dry-run"])?.expect(code, &[expected]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sockets_login_paths_and_the_urls_of_drivers_work() -> Result<()> {
    let user = User::privileged([Server::MySql80, Server::MariaDb], DatabaseOptions::default()).await?;
    // `mysql_config_editor set --login-path=old --user=mover --password` has written this file.
    std::fs::write(user.path(".mylogin.cnf"), include_bytes!("mylogin.cnf"))?;
    user.source.run(&["ALTER USER mover IDENTIFIED BY 'hunter2'"]).await?;
    let source = format!("mysql2:///shop?socket={}&charset=utf8mb4", user.source.socket().display());
    let target = format!("jdbc:{}?useSSL=false&serverTimezone=UTC", url(&user.target, ""));
    let migrate = |path| {
        user.dmctl(
            &[],
            &["migrate", &source, &target, "--login-path", path, "--tables", "`shop`.`orders`", "--once"],
        )
    };
    migrate("new")?.expect(2, &["no login path `new`"]).await?;
    migrate("old")?.expect(0, &["/sock", "3 rows", "all equal"]).await?;
    user.source.run(&["CALL shop.place()"]).await?;
    migrate("old")?.expect(0, &["4 rows", "all equal"]).await.map(drop)
}
