//! Migrations into and out of an imitation of Percona XtraDB Cluster, which follows the page "strict mode" of its manual.

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Database, DatabaseOptions, Server};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::migrate::user::{Run, User, url, url_at};

const QUERY: u8 = 3;
const PERMIT_LOCKS: &str = "SET GLOBAL pxc_strict_mode = MASTER;";
const SWITCH: [&str; 7] = ["--objects", "all", "--cutover", "--reverse", "--yes", "--admin", "root"];

/// A proxy that adds `pxc_strict_mode` to a MySQL server, and rejects the locks that ENFORCING forbids.
struct StrictNode {
    port: u16,
    mode: Arc<Mutex<&'static str>>,
    _acceptor: JoinSet<Result<()>>,
}

impl StrictNode {
    async fn start(server: &Database) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let port = listener.local_addr()?.port();
        let mode = Arc::new(Mutex::new("ENFORCING"));
        let mut acceptor = JoinSet::new();
        acceptor.spawn(accept(listener, server.port(), Arc::clone(&mode)));
        Ok(Self { port, mode, _acceptor: acceptor })
    }
}

async fn accept(listener: TcpListener, server_port: u16, mode: Arc<Mutex<&'static str>>) -> Result<()> {
    let mut sessions = JoinSet::new();
    loop {
        let (client, _) = listener.accept().await?;
        // A session that fails closes its connection, which its client sees.
        sessions.spawn(serve(client, server_port, Arc::clone(&mode)));
    }
}

async fn serve(mut client: TcpStream, server_port: u16, mode: Arc<Mutex<&'static str>>) -> Result<()> {
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;

    // Without the capability for TLS, the client's queries stay readable.
    let (_, mut greeting) = read_packet(&mut server).await?;
    let version_end = greeting.iter().position(|byte| *byte == 0).context("no version")?;
    greeting[version_end + 15] &= !0x08;
    write_packet(&mut client, 0, &greeting).await?;

    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let requests = async {
        loop {
            let (sequence, mut payload) = read_packet(&mut from_client).await?;
            if let (0, [QUERY, sql @ ..]) = (sequence, payload.as_slice())
                && let Some(replacement) = rewrite(&String::from_utf8_lossy(sql), *mode.lock())
            {
                payload = [&[QUERY], replacement.as_bytes()].concat();
            }
            write_packet(&mut to_server, sequence, &payload).await?;
        }
    };
    tokio::select! {
        failed = requests => failed,
        copied = tokio::io::copy(&mut from_server, &mut to_client) => Ok(copied.map(drop)?),
    }
}

fn rewrite(sql: &str, mode: &str) -> Option<String> {
    let is_flush = sql.starts_with("FLUSH TABLES `") && sql.ends_with("WITH READ LOCK");
    if mode == "ENFORCING" && (sql.contains("GET_LOCK(") || sql.starts_with("LOCK TABLES") || is_flush) {
        return Some(
            "SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1105, MESSAGE_TEXT = 'prohibited'".to_owned(),
        );
    }
    let (names, rest) =
        sql.strip_prefix("SHOW GLOBAL VARIABLES WHERE Variable_name IN (")?.split_once(')')?;
    names.contains("'pxc_strict_mode'").then(|| {
        format!(
            "SELECT * FROM performance_schema.global_variables WHERE VARIABLE_NAME IN ({names}) \
             UNION ALL SELECT 'pxc_strict_mode', '{mode}'{rest}"
        )
    })
}

/// Returns a packet's sequence number and payload.
async fn read_packet(stream: &mut (impl AsyncRead + Unpin)) -> Result<(u8, Vec<u8>)> {
    let header = stream.read_u32_le().await?;
    let mut payload = vec![0; header as usize & 0xff_ffff];
    stream.read_exact(&mut payload).await?;
    Ok((header.to_le_bytes()[3], payload))
}

async fn write_packet(stream: &mut (impl AsyncWrite + Unpin), sequence: u8, payload: &[u8]) -> Result<()> {
    let packet = [&payload.len().to_le_bytes()[..3], &[sequence], payload].concat();
    Ok(stream.write_all(&packet).await?)
}

async fn start_servers() -> Result<User> {
    User::privileged([Server::MySql80, Server::MySql84], DatabaseOptions::default()).await
}

fn migrate(user: &User, source: &str, target: &str, flags: &[&str]) -> Result<Run> {
    user.dmctl(&[], &[&["migrate", source, target], flags].concat())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_strict_target_is_named_before_the_copy() -> Result<()> {
    let user = start_servers().await?;
    let node = StrictNode::start(&user.target).await?;
    let source = url(&user.source, "shop");
    let target = url_at(node.port, "");
    user.source.run(&["CREATE TABLE shop.log (line TEXT)"]).await?;

    let mut refused = migrate(&user, &source, &target, &["--once"])?;
    let output = refused.expect(2, &["pxc_strict_mode = ENFORCING", PERMIT_LOCKS]).await?;
    ensure!(output.contains("without a primary key"), "{output}");

    *node.mode.lock() = "MASTER";
    let mut refused = migrate(&user, &source, &target, &["--once"])?;
    refused.expect(2, &["pxc_strict_mode = MASTER", "without a primary key", "1 blocker"]).await?;
    user.source.run(&["DROP TABLE shop.log"]).await?;
    migrate(&user, &source, &target, &["--once"])?.expect(0, &["all equal"]).await?;
    user.assert_equal(&["shop"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_strict_source_is_copied_and_blocks_only_the_switch() -> Result<()> {
    let user = start_servers().await?;
    let node = StrictNode::start(&user.source).await?;
    let source = url_at(node.port, "shop");
    let target = url(&user.target, "");

    let mut refused = migrate(&user, &source, &target, &SWITCH)?;
    let output = refused.expect(2, &["pxc_strict_mode = ENFORCING", "1 blocker"]).await?;
    assert_eq!(output.matches("pxc_strict_mode = ENFORCING").count(), 1, "{output}");
    assert_eq!(refused.script("source")?, [PERMIT_LOCKS]);
    assert_eq!(user.target.rows("SHOW DATABASES LIKE 'shop'").await?.len(), 0);

    // The snapshot of a copy falls back to the global read lock.
    let copy = ["--copy-only", "--name", "copy"];
    migrate(&user, &source, &url(&user.target, "copy"), &copy)?.expect(0, &["all equal"]).await?;

    let run = migrate(&user, &source, &target, &SWITCH[..2])?;
    run.wait_for(&[
        PERMIT_LOCKS,
        "Copied",
        "all equal",
        "the switch needs more",
        "pxc_strict_mode = ENFORCING",
    ])
    .await?;
    *node.mode.lock() = "MASTER";
    user.beside(&run, "cutover shop --reverse --yes --admin root")?.expect(0, &[]).await?;
    user.assert_equal(&["shop"]).await
}
