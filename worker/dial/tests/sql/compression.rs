//! The compressed protocol against real servers.

use anyhow::{Context as _, Result};
use bytes::Bytes;
use dm_dial::{Tls, connect};
use dm_tests::{Authority, Database, DatabaseOptions, Proxy, Server};
use futures::{StreamExt as _, stream};
use mysql_async::{Compression, Conn, Error, OptsBuilder, prelude::Queryable as _};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::{tcp, tls};

const MAX_PACKET_BYTES: usize = (1 << 24) - 1;
const SERVER_LIMIT_BYTES: usize = 40 << 20;

/// Runs every check on one server. Each needs the connection to be usable after the previous one.
async fn check_compressed_connections(server: Server, has_tls: bool) -> Result<()> {
    let authority = Authority::new("the authority")?;
    let certificate = if has_tls { Some(authority.issue("a server")?) } else { None };
    let options = DatabaseOptions { certificate, ..DatabaseOptions::default() }
        .line("local-infile=ON")
        .line(format!("max-allowed-packet={SERVER_LIMIT_BYTES}"));
    let database = Database::start(server, options).await?;
    database.create_user("somebody", database.password(), "ALL").await?;

    let link = Proxy::start(database.port()).await?;
    let opts = OptsBuilder::from_opts(tcp(&database, "somebody"))
        .tcp_port(link.port())
        .compression(Compression::default());
    let tls = if has_tls { Some(tls(&authority, None)?) } else { None };

    let mut conn = log_in(opts, tls.as_ref()).await?;
    check_algorithm(&mut conn, server).await?;
    check_saved_bytes(&mut conn, &link).await?;
    check_lengths(&mut conn).await?;
    check_load_data(&mut conn).await?;
    check_server_limit(conn).await
}

/// MySQL 8 requires full authentication for the first login, and has cached the password for the second.
async fn log_in(opts: OptsBuilder, tls: Option<&Tls>) -> Result<Conn> {
    let refused = connect(opts.clone().pass(Some("wrong")), tls).await.unwrap_err();
    assert!(matches!(&refused, Error::Server(error) if error.code == 1045), "{refused}");

    connect(opts.clone(), tls).await?.disconnect().await?;
    Ok(connect(opts, tls).await?)
}

async fn check_algorithm(conn: &mut Conn, server: Server) -> Result<()> {
    let status: Vec<(String, String)> = conn.query("SHOW SESSION STATUS LIKE 'Compression%'").await?;
    let has = |value: &str| status.iter().any(|(_, found)| found == value);
    assert!(has("ON"), "{status:?}");
    assert_eq!(has("zstd"), matches!(server, Server::MySql80 | Server::MySql84), "{status:?}");
    Ok(())
}

async fn check_saved_bytes(conn: &mut Conn, link: &Proxy) -> Result<()> {
    let text = "a typical value, ".repeat(100_000);
    let before = link.forwarded_bytes();
    assert_echo(conn, &text).await?;

    for (after, before) in link.forwarded_bytes().into_iter().zip(before) {
        assert!(after - before < text.len() as u64 / 10, "{} bytes crossed the link", after - before);
    }
    Ok(())
}

/// Sends and receives values around the sizes at which frames and packets end, and values that do not compress.
async fn check_lengths(conn: &mut Conn) -> Result<()> {
    let near = |size: usize| size - 18..size + 2;
    for length in (0..80).chain(near(64 << 10)) {
        assert_echo(conn, &"x".repeat(length)).await?;
    }
    // The request of the first length fills a packet exactly, and the row of the second does.
    for length in [MAX_PACKET_BYTES - 15, MAX_PACKET_BYTES - 4, MAX_PACKET_BYTES + 100] {
        assert_echo(conn, &"x".repeat(length)).await?;
    }

    let mut noise = vec![0_u8; 300_000];
    StdRng::seed_from_u64(1).fill(&mut noise[..]);
    let echo: Option<Vec<u8>> = conn.exec_first("SELECT CAST(? AS BINARY)", (&noise,)).await?;
    assert!(echo == Some(noise));

    // The sequence ids of a result wrap, and an error ends a series of results.
    let selects = "SELECT REPEAT('y', 20000);".repeat(300);
    assert!(conn.query_drop(format!("{selects} SELECT no_such_column")).await.is_err());
    assert_echo(conn, "still usable").await
}

async fn assert_echo(conn: &mut Conn, text: &str) -> Result<()> {
    let echo: Option<String> = conn.query_first(format!("SELECT '{text}' AS v")).await?;
    assert!(echo.as_deref() == Some(text), "a value of {} bytes has changed", text.len());
    Ok(())
}

/// Each row is a packet, so the longer files have packets with the sequence id of a new command.
async fn check_load_data(conn: &mut Conn) -> Result<()> {
    conn.query_drop("CREATE DATABASE d; CREATE TABLE d.t (id INT, note TEXT)").await?;
    for rows in [0, 1, 253, 254, 255, 3000] {
        let lines = (0..rows).map(|id| Ok(Bytes::from(format!("{id}\t{}\n", "note".repeat(50)))));
        conn.set_infile_handler(async move { Ok(stream::iter(lines).boxed()) });
        conn.query_drop("LOAD DATA LOCAL INFILE 'rows' INTO TABLE d.t").await?;
        assert_eq!(conn.affected_rows(), rows);
    }
    Ok(())
}

/// The request is small on the wire, but the server's limit applies to the decompressed packet.
async fn check_server_limit(mut conn: Conn) -> Result<()> {
    let request = format!("SELECT LENGTH('{}')", "x".repeat(SERVER_LIMIT_BYTES + (1 << 20)));
    let error = conn.query_drop(request).await.err().context("the server has accepted the request")?;
    assert!(matches!(&error, Error::Io(_)) || error.to_string().contains("max_allowed_packet"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_57_compresses_with_zlib() -> Result<()> {
    check_compressed_connections(Server::MySql57, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_80_compresses_with_zstd() -> Result<()> {
    check_compressed_connections(Server::MySql80, false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_84_compresses_within_tls() -> Result<()> {
    check_compressed_connections(Server::MySql84, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_compresses_within_tls() -> Result<()> {
    check_compressed_connections(Server::MariaDb, true).await
}
