//! Accounts that need `mysql_clear_password`. MariaDB's PAM plugin stands in for IAM and LDAP, and pam_wrapper gives
//! it a configuration of its own.

use std::{fs, os::unix::fs::PermissionsExt as _, process::Command};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Authority, DatabaseOptions, Scratch, Server};

use super::user::{SECRET, User};

const SWITCH: [&str; 5] = ["--cutover", "--reverse", "--yes", "--admin", "root"];
const ADVICE: &str = "set `enable-cleartext-plugin`";

/// Returns the options of a server whose PAM service accepts only `token`.
fn pam_options(services: &Scratch, token: &str) -> Result<DatabaseOptions> {
    let source = services.path().join("pam_token.c");
    let module = source.with_extension("so");
    fs::write(&source, format!("#define TOKEN {token:?}\n{}", include_str!("pam_token.c")))?;
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-o"]).arg(&module).arg(&source).arg("-l:libpam.so.0");
    let output = compiler.output().context("cannot start cc")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let service = format!("auth required {}\naccount required pam_permit.so\n", module.display());
    fs::write(services.path().join("mysql"), service)?;

    let directory = services.path().display().to_string();
    let env =
        [("LD_PRELOAD", "libpam_wrapper.so"), ("PAM_WRAPPER", "1"), ("PAM_WRAPPER_SERVICE_DIR", &directory)];
    let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    // Version 1 of the plugin calls PAM in the server's own process, which has the wrapper.
    let options = DatabaseOptions { env, ..DatabaseOptions::default() };
    Ok(options.line("plugin-load-add=auth_pam_v1").line("pam-use-cleartext-plugin"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_token_is_sent_only_on_request_and_over_a_protected_connection() -> Result<()> {
    let token = format!("{SECRET}{}", "&X-Signature=0123456789abcdef".repeat(150));
    ensure!(token.len() > 4000);
    let services = Scratch::new("pam")?;
    let plain = pam_options(&services, &token)?;
    let authority = Authority::new("company")?;
    let secure = DatabaseOptions { certificate: Some(authority.issue("localhost")?), ..plain.clone() };
    let user = User::between([(Server::MariaDb, plain), (Server::MariaDb, secure)]).await?;
    user.grant_everything().await?;
    for server in [&user.source, &user.target] {
        server.run(&["ALTER USER mover IDENTIFIED VIA pam"]).await?;
    }
    let ca = user.path("ca.pem");
    fs::write(&ca, &authority.pem)?;

    let socket = format!("mysql://mover@/shop?socket={}", user.source.socket().display());
    let tcp = format!("mysql://mover@127.0.0.1:{}/shop", user.source.port());
    let unverified = format!("mysql://mover@127.0.0.1:{}?ssl-mode=REQUIRED", user.target.port());
    let verified = format!("mysql://mover@127.0.0.1:{}?ssl-ca={ca}", user.target.port());
    let enabled = |url: &str| format!("{url}&enable-cleartext-plugin");
    let password = format!("MYSQL_PWD={token}");
    let migrate = |source: &str, target: &str, flags: &[&str]| {
        user.dmctl(&[&password], &[&["migrate", source, target], flags].concat())
    };

    // The token is right, so these logins would succeed if the servers received it.
    migrate(&enabled(&socket), &verified, &["--dry-run"])?.expect(2, &["to the target", ADVICE]).await?;
    migrate(&enabled(&socket), &enabled(&unverified), &["--dry-run"])?.expect(2, &["needs `ssl-ca`"]).await?;
    fs::write(user.path(".my.cnf"), "[client]\nenable-cleartext-plugin\n")?;
    migrate(&tcp, &verified, &["--dry-run"])?.expect(2, &["to the source", ADVICE]).await?;

    // Each direction reads one server's binlog, and writes to the other. The source's token comes from a credential.
    let program = user.path("token");
    fs::write(&program, format!("#!/bin/sh\necho '{token}'\n"))?;
    fs::set_permissions(&program, fs::Permissions::from_mode(0o700))?;
    let run = migrate(&socket, &verified, &[&SWITCH[..], &["--source-password-command", &program]].concat())?;
    run.wait_for(&["has switched", "task shop_reverse, 0 s behind"]).await?;
    user.target.run(&["INSERT INTO shop.orders VALUES (100, 'after the switch')"]).await?;
    user.source.wait_for_row("SELECT 1 FROM shop.orders WHERE id = 100").await?;

    let file = "source-id: s\nfrom: {host: h, port: 1, user: u, security: {ssl-mode: REQUIRED}, enable-cleartext-plugin: true}";
    fs::write(user.path("source.yaml"), file)?;
    let create = format!("operate-source create {}", user.path("source.yaml"));
    user.beside(&run, &create)?.expect(0, &["51241"]).await.map(drop)
}
