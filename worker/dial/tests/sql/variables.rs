//! Sessions that read their variables with what an earlier session has learned about the server.

use anyhow::{Context as _, Result};
use dm_dial::open;
use dm_tests::{Database, DatabaseOptions, Proxy, Server};
use mysql_async::{Conn, OptsBuilder, prelude::Queryable as _};

use crate::tcp;

/// Opens a session whose own statement counts how often it has run.
async fn open_through(address: &Proxy, database: &Database) -> Result<Conn> {
    let opts = OptsBuilder::from_opts(tcp(database, "root")).tcp_port(address.port());
    let statements = ["SET @runs = COALESCE(@runs, 0) + 1".to_owned()];
    Ok(open(opts, &database.password().into(), None, &statements).await?.conn)
}

async fn has_shown_variables(conn: &mut Conn) -> Result<bool> {
    let status: Option<(String, u32)> =
        conn.query_first("SHOW SESSION STATUS LIKE 'Com_show_variables'").await?;
    Ok(status.context("no counter")?.1 > 0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_session_corrects_new_global_values_without_showing_the_variables() -> Result<()> {
    for server in [Server::MySql57, Server::MySql80, Server::MariaDb] {
        let database = Database::start(server, DatabaseOptions::default()).await?;
        let address = Proxy::start(database.port()).await?;
        assert!(has_shown_variables(&mut open_through(&address, &database).await?).await?);

        let mut second = open_through(&address, &database).await?;
        assert!(!has_shown_variables(&mut second).await?, "{server}");
        assert_eq!(second.query_first("SELECT @runs").await?, Some(1), "{server}");

        database
            .run(&["SET GLOBAL sql_safe_updates = ON, wait_timeout = 30, completion_type = 'CHAIN'"])
            .await?;
        let mut third = open_through(&address, &database).await?;
        let values =
            third.query_first("SELECT @@sql_safe_updates, @@wait_timeout, @@completion_type").await?;
        assert_eq!(values, Some((0, 60, "NO_CHAIN".to_owned())), "{server}");
        assert!(!has_shown_variables(&mut third).await?, "{server}");
    }
    Ok(())
}

/// SELECT and `SHOW VARIABLES` need not print these types of variables alike.
#[tokio::test(flavor = "multi_thread")]
async fn a_later_session_corrects_the_variables_that_only_mariadb_has() -> Result<()> {
    const HARMFUL: &str = "SET GLOBAL system_versioning_asof = '2020-01-01', \
        GLOBAL enforce_storage_engine = 'MyISAM', GLOBAL default_regex_flags = 'DOTALL'";
    const VALUES: &str = "SELECT CONCAT_WS(' ', @@system_versioning_asof, @@enforce_storage_engine, \
        LENGTH(@@default_regex_flags))";

    for server in [Server::MariaDb105, Server::MariaDb, Server::MariaDb118] {
        let database = Database::start(server, DatabaseOptions::default()).await?;
        let address = Proxy::start(database.port()).await?;
        open_through(&address, &database).await?;

        let mut second = open_through(&address, &database).await?;
        assert_eq!(second.query_first("SELECT @runs").await?, Some(1), "{server}");

        database.run(&[HARMFUL]).await?;
        let mut third = open_through(&address, &database).await?;
        assert_eq!(third.query_first(VALUES).await?, Some("DEFAULT InnoDB 0".to_owned()), "{server}");
        assert!(!has_shown_variables(&mut third).await?, "{server}");
    }
    Ok(())
}

/// MySQL 8.4 has all pinned variables of 8.0, and one more.
#[tokio::test(flavor = "multi_thread")]
async fn another_release_at_the_same_address_is_asked_for_its_variables() -> Result<()> {
    let older = Database::start(Server::MySql80, DatabaseOptions::default()).await?;
    let newer = Database::start(Server::MySql84, DatabaseOptions::default()).await?;
    let address = Proxy::start(older.port()).await?;
    open_through(&address, &older).await?;

    address.redirect(newer.port());
    for is_first in [true, false] {
        let mut conn = open_through(&address, &newer).await?;
        assert_eq!(conn.query_first("SELECT @@restrict_fk_on_non_standard_key").await?, Some(0));
        assert_eq!(has_shown_variables(&mut conn).await?, is_first);
    }

    address.redirect(older.port());
    let mut conn = open_through(&address, &older).await?;
    assert_eq!(conn.query_first("SELECT @runs").await?, Some(1));
    Ok(())
}
