//! One round of grants suffices on stock MariaDB, whose PUBLIC has privileges on `test`.

use anyhow::{Context as _, Result, ensure};
use dm_proto::{
    CheckState,
    pb::{CheckLine, CutoverOptions, InspectSourceRequest, InspectTaskRequest, master_client::MasterClient},
};
use dm_tests::{Cluster, Database, DatabaseOptions, Server, SourceFile, TaskFile};

use super::user::{User, run_in_client};

const SWITCH: [&str; 4] = ["--cutover", "--reverse", "--admin", "root"];

/// Starts two servers, MariaDB with the grants of `mariadb-install-db`. The source has an object of each kind.
async fn stock_servers(servers: [Server; 2]) -> Result<User> {
    let user = User::between(servers.map(|server| (server, DatabaseOptions::default()))).await?;
    let privileges = "SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, REFERENCES, INDEX, ALTER, CREATE TEMPORARY TABLES, \
                      LOCK TABLES, CREATE VIEW, SHOW VIEW, CREATE ROUTINE, EVENT, TRIGGER";
    for server in [&user.source, &user.target] {
        server.run(&["DROP USER IF EXISTS dm_source, dm_target"]).await?;
        if server.server() != Server::MariaDb {
            continue;
        }
        server.run(&["CREATE DATABASE test"]).await?;
        for pattern in ["test", r"test\_%"] {
            server.run(&[&format!("GRANT {privileges} ON `{pattern}`.* TO PUBLIC")]).await?;
        }
    }
    user.source.run(&[
        "CREATE DEFINER = owner TRIGGER shop.mark BEFORE INSERT ON shop.orders FOR EACH ROW SET NEW.note = 'trigger'",
        "CREATE DEFINER = owner EVENT shop.sweep ON SCHEDULE EVERY 1 YEAR STARTS NOW() + INTERVAL 1 DAY DO SELECT 1",
        "CREATE DEFINER = owner FUNCTION shop.one() RETURNS INT DETERMINISTIC RETURN 1",
    ]).await?;
    Ok(user)
}

/// Returns the path that `migrate` has printed for the script of `side`.
fn saved_script(paths: &[String], side: &str) -> Result<String> {
    let path = paths.iter().find(|path| path.contains(&format!("/{side}")));
    path.cloned().with_context(|| format!("no script for the {side} in {paths:?}"))
}

/// Takes all privileges from the accounts but `other_privilege` on another database. Then the files that the first run
/// saves must get the second run through the check.
async fn assert_one_round(user: &User, flags: &[&str], other_privilege: &str) -> Result<()> {
    for server in [&user.source, &user.target] {
        let grant = format!("GRANT {other_privilege} ON other.* TO mover");
        let distrust = "SET GLOBAL log_bin_trust_function_creators = OFF";
        server.run(&["REVOKE ALL PRIVILEGES, GRANT OPTION FROM mover", &grant, distrust]).await?;
    }

    let directory = user.path("state");
    let flags = [flags, &["--dry-run", "--data-dir", &directory]].concat();
    let mut refused = user.migrate(&flags)?;
    refused.expect(2, &["ON `shop`.* TO 'mover'", "Saved"]).await?;
    let paths = refused.lines_below("each script in:")?;
    for (side, server) in [("source", &user.source), ("target", &user.target)] {
        run_in_client(server, &[], &std::fs::read(saved_script(&paths, side)?)?).await?;
    }

    let mut second = user.migrate(&flags)?;
    second.expect(0, &["Checked "]).await?;
    ensure!(second.script("source")?.is_empty() && second.script("target")?.is_empty(), "{flags:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_round_suffices_for_a_copy_and_overwrites_no_file() -> Result<()> {
    let user = stock_servers([Server::MariaDb; 2]).await?;
    let own_file = user.path("state/source.sql");
    std::fs::create_dir(user.path("state"))?;
    std::fs::write(&own_file, "mine")?;

    // A directory that cannot be created costs only the files.
    let unwritable = format!("XDG_STATE_HOME={own_file}");
    let mut run = user.migrate_with(&[&unwritable], ["shop", ""], &["--dry-run"])?;
    run.expect(2, &["Run as an administrator on the source", "is not saved"]).await?;

    assert_one_round(&user, &[], "USAGE").await?;
    assert_eq!(std::fs::read_to_string(own_file)?, "mine");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_round_suffices_for_a_switch() -> Result<()> {
    let user = stock_servers([Server::MariaDb; 2]).await?;
    assert_one_round(&user, &SWITCH, "USAGE").await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_round_suffices_with_accounts_even_if_another_database_is_readable() -> Result<()> {
    let user = stock_servers([Server::MariaDb; 2]).await?;
    let flags = [&SWITCH[..], &["--objects", "all"]].concat();
    assert_one_round(&user, &flags, "USAGE").await?;
    assert_one_round(&user, &flags, "SELECT").await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_round_suffices_on_mysql() -> Result<()> {
    let user = stock_servers([Server::MySql57, Server::MySql84]).await?;
    assert_one_round(&user, &[], "USAGE").await?;
    assert_one_round(&user, &SWITCH, "USAGE").await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_conversion_names_the_tables_whose_searches_it_breaks() -> Result<()> {
    const SEARCH: &str = "SELECT 1 FROM shop.posts WHERE MATCH (title) AGAINST ('glass' IN BOOLEAN MODE)";
    let user = User::new().await?;
    user.source.run(&[
        "CREATE TABLE shop.posts (id INT PRIMARY KEY, title TEXT, body TEXT, FULLTEXT (title, body)) ENGINE = MyISAM",
        "CREATE TABLE shop.plain (id INT PRIMARY KEY) ENGINE = MyISAM",
        SEARCH,
    ]).await?;

    let mut run = user.migrate(&["--cutover", "--reverse", "--admin", "root", "--dry-run"])?;
    run.expect(2, &["\nConvert ", "\nWarning ", "on the live source at once, in `shop`.`posts`: ", "1191"])
        .await?;
    let statements = run.lines_below("blocks writes to each table on the source:")?;
    let commented = Vec::from_iter(statements.iter().filter(|line| line.contains("/* WARNING")));
    ensure!(commented.len() == 1 && commented[0].starts_with("ALTER TABLE `shop`.`posts`"), "{statements:?}");

    user.run_scripts(&run).await?;
    ensure!(format!("{:#}", user.source.run(&[SEARCH]).await.unwrap_err()).contains("1191"));
    Ok(())
}

async fn run_advised(lines: &[CheckLine], [source, target]: [&Database; 2]) -> Result<()> {
    for line in lines.iter().flat_map(|line| line.grants.iter().chain(&line.script)) {
        let server = if line.on_target { target } else { source };
        server.run(&[&line.statement]).await?;
    }
    Ok(())
}

fn assert_complete(lines: &[CheckLine]) {
    for line in lines.iter().filter(|line| line.state() != CheckState::Success) {
        assert!(
            line.state() == CheckState::Warning && line.grants.is_empty() && line.script.is_empty(),
            "{line:?}"
        );
    }
}

/// Sends the requests of the web page's forms: first with a task for an unsaved source, then for the source by itself.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_responses_for_the_web_page_suffice() -> Result<()> {
    let user = stock_servers([Server::MariaDb; 2]).await?;
    let servers = [&user.source, &user.target];
    let cluster = Cluster::start(1, 1).await?;
    let mut client = MasterClient::connect(format!("http://{}", cluster.master_addrs())).await?;

    let account = ("mover".to_owned(), "plain".to_owned());
    let source = SourceFile { user: account.clone(), ..SourceFile::new("s1", &user.source) }.yaml();
    let task =
        TaskFile { target_user: account, ..TaskFile::new("shop", "s1", &user.target, &["shop"]) }.yaml();
    let inspect_source = InspectSourceRequest { file: source.clone(), ..Default::default() };
    let inspect_task = InspectTaskRequest {
        task: format!("{task}\nobjects: [views, routines, triggers, events, accounts]\n"),
        source_files: vec![source],
        cutover: Some(CutoverOptions {
            reverse: true,
            admins: vec!["root".to_owned()],
            ..Default::default()
        }),
        ..Default::default()
    };

    for checks_source_first in [false, true] {
        for server in servers {
            let distrust = "SET GLOBAL log_bin_trust_function_creators = OFF";
            server.run(&["DROP USER mover", "CREATE USER mover IDENTIFIED BY 'plain'", distrust]).await?;
        }
        if checks_source_first {
            run_advised(&client.inspect_source(inspect_source.clone()).await?.into_inner().lines, servers)
                .await?;
            assert_complete(&client.inspect_source(inspect_source.clone()).await?.into_inner().lines);

            // Only a switch needs more on the source.
            let copy = InspectTaskRequest { cutover: None, ..inspect_task.clone() };
            let lines = client.inspect_task(copy).await?.into_inner().lines;
            ensure!(lines.iter().flat_map(|line| &line.grants).all(|grant| grant.on_target), "{lines:?}");
        }

        let refused = client.inspect_task(inspect_task.clone()).await?.into_inner();
        ensure!(!refused.result && refused.msg.is_empty(), "{refused:?}");
        run_advised(&refused.lines, servers).await?;
        let accepted = client.inspect_task(inspect_task.clone()).await?.into_inner();
        assert_complete(&accepted.lines);
        ensure!(accepted.result && accepted.tables.len() == 1, "{accepted:?}");
    }
    Ok(())
}
