//! The binlog position of a snapshot on MariaDB, where neither a status variable nor `gtid_binlog_pos` is proof of it.
use std::{
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use dm_proto::worker::Stage;
use dm_tests::{Flavor, wait_until};
use mysql_async::{Conn, Opts, Row, prelude::Queryable};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::{
    full_copy::{
        load_resume::{TIMEOUT, assign_task, load_fixture},
        load_rounds::finish_and_compare,
    },
    harness::fixture::WorkerFixture,
};

const POSITION_QUERY: &str = "SHOW STATUS LIKE 'binlog_snapshot_";
/// Each of the first readings within a snapshot is replaced, and afterwards one in this many.
const FIRST_REPLACEMENTS: u32 = 8;

/// Inserts a row into each table, at a key that the load has passed or not.
async fn insert_rows(conn: &mut Conn, number: u32) -> Result<()> {
    let key = number * 2 + 1;
    Ok(conn
        .query_drop(format!(
            "INSERT INTO shop.k VALUES ({key}, NULL, ''); INSERT INTO shop.n VALUES ({key}, '')"
        ))
        .await?)
}

/// A proxy that does what another session's SHOW STATUS can do at any moment: it replaces the position of a snapshot with
/// a later one.
struct ReplacingProxy {
    source: Opts,
    readings: AtomicU32,
    inserts: AtomicU32,
}

impl ReplacingProxy {
    async fn serve(self: Arc<Self>, listener: TcpListener) -> Result<()> {
        loop {
            // A connection that fails is closed, which the worker sees.
            tokio::spawn(Arc::clone(&self).forward(listener.accept().await?.0));
        }
    }

    async fn forward(self: Arc<Self>, mut client: TcpStream) -> Result<()> {
        let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, self.source.tcp_port())).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let mut has_snapshot = false;
        let mut response = vec![0; 64 << 10];
        let mut first_byte = [0];
        loop {
            tokio::select! {
                read = server.read(&mut response) => match read? {
                    0 => return Ok(()),
                    length => client.write_all(&response[..length]).await?,
                },
                _ = client.peek(&mut first_byte) => {
                    let (sequence, mut packet) = read_packet(&mut client).await?;
                    let text = String::from_utf8_lossy(&packet).into_owned();
                    has_snapshot |= text.contains("CONSISTENT SNAPSHOT");
                    if has_snapshot && text.contains(POSITION_QUERY) && self.replaces_next_reading() {
                        let text = begin_snapshot_early(&mut server, text).await?;
                        packet = self.with_later_position(&text).await?.into_bytes();
                    }
                    write_packet(&mut server, sequence, &packet).await?;
                }
            }
        }
    }

    fn replaces_next_reading(&self) -> bool {
        let number = self.readings.fetch_add(1, Ordering::Relaxed);
        number < FIRST_REPLACEMENTS || number.is_multiple_of(FIRST_REPLACEMENTS)
    }

    async fn insert_rows(&self, conn: &mut Conn) -> Result<()> {
        insert_rows(conn, self.inserts.fetch_add(1, Ordering::Relaxed)).await
    }

    /// Commits rows, and rewrites a request so that each way to read the offset returns the one after them.
    async fn with_later_position(&self, request: &str) -> Result<String> {
        let mut conn = Conn::new(self.source.clone()).await?;
        self.insert_rows(&mut conn).await?;
        let end: Row = conn.query_first("SHOW MASTER STATUS").await?.context("no binlog")?;
        conn.disconnect().await?;
        let [file, offset] = [0, 1].map(|column| end.get::<String, _>(column).unwrap_or_default());
        let offset = format!("SELECT 'Binlog_snapshot_position', '{offset}'");
        let both = format!("SELECT 'Binlog_snapshot_file', '{file}' UNION ALL {offset}");
        Ok(request
            .replace(&format!("{POSITION_QUERY}%'"), &both)
            .replace(&format!("{POSITION_QUERY}position'"), &offset))
    }
}

async fn read_packet(stream: &mut TcpStream) -> Result<(u8, Vec<u8>)> {
    let header = stream.read_u32_le().await?;
    let mut packet = vec![0; header as usize & 0xff_ffff];
    stream.read_exact(&mut packet).await?;
    Ok((header.to_le_bytes()[3], packet))
}

async fn write_packet(stream: &mut TcpStream, sequence: u8, packet: &[u8]) -> Result<()> {
    let header = u32::from(sequence) << 24 | u32::try_from(packet.len())?;
    Ok(stream.write_all(&[&header.to_le_bytes(), packet].concat()).await?)
}

/// Opens the snapshot of a request that reads its position afterwards, so that the proxy can commit in between. Returns
/// the rest of the request.
async fn begin_snapshot_early(server: &mut TcpStream, request: String) -> Result<String> {
    const COM_QUERY: char = '\x03';
    const BEGIN: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT";
    if request.split_once(BEGIN).is_none_or(|(before, _)| before.contains(POSITION_QUERY)) {
        return Ok(request);
    }
    write_packet(server, 0, format!("{COM_QUERY}{BEGIN}").as_bytes()).await?;
    ensure!(read_packet(server).await?.1.starts_with(&[0]), "the server has rejected {BEGIN}");
    Ok(request.replace(BEGIN, "DO 0"))
}

/// Runs `copy` while the source commits continuously, and the proxy replaces positions.
async fn with_replaced_positions<T>(
    fixture: &mut WorkerFixture,
    copy: impl AsyncFnOnce(&WorkerFixture) -> Result<T>,
) -> Result<(T, AbortOnDropHandle<Result<()>>)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    fixture.source_port = Some(listener.local_addr()?.port());
    let proxy = Arc::new(ReplacingProxy {
        source: fixture.source.opts(),
        readings: AtomicU32::default(),
        inserts: AtomicU32::default(),
    });
    let serving = AbortOnDropHandle::new(tokio::spawn(Arc::clone(&proxy).serve(listener)));
    let done = CancellationToken::new();
    let writing = async {
        let mut conn = fixture.source.conn().await?;
        let mut pace = tokio::time::interval(Duration::from_millis(2));
        pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while done.run_until_cancelled(pace.tick()).await.is_some() {
            proxy.insert_rows(&mut conn).await?;
        }
        Ok(())
    };
    let copying = async {
        let _done = done.drop_guard_ref();
        copy(fixture).await
    };
    let (copied, ()) = tokio::try_join!(copying, writing)?;
    Ok((copied, serving))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_position_loses_no_row_of_a_load() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 2000, 2000).await?;
    let (leader, _proxy) = with_replaced_positions(&mut fixture, async |fixture| {
        let leader = assign_task(fixture, 1).await?;
        leader
            .wait_for_subtask("the end of the load", TIMEOUT, |s| s.unit == "Sync" || !s.errors.is_empty())
            .await?;
        Ok(leader)
    })
    .await?;
    finish_and_compare(&fixture, &leader).await
}

/// A wrong position would make the incremental task lose or repeat a row of the keyless table.
#[tokio::test(flavor = "multi_thread")]
async fn a_dump_of_a_busy_source_has_the_position_of_its_rows() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 2000, 2000).await?;
    let dir = fixture.scratch.path().join("files");
    fixture.dump_into(&dir);
    let (leader, proxy) = with_replaced_positions(&mut fixture, async |fixture| {
        let leader = assign_task(fixture, 1).await?;
        leader.wait_for_stage(Stage::Finished).await?;
        Ok(leader)
    })
    .await?;
    drop(proxy);
    fixture.source_port = None;
    fixture.load_from("load&sync", &dir);
    fixture.recreate_task(&leader, 2, |subtask| subtask.task_revision = 2).await?;
    finish_and_compare(&fixture, &leader).await
}

/// A semisynchronous commit is logged, and then waits for a replica before it becomes visible.
#[tokio::test(flavor = "multi_thread")]
async fn a_logged_transaction_that_is_not_visible_yet_is_not_lost() -> Result<()> {
    let fixture = load_fixture(Flavor::MariaDb, true, 100, 100).await?;
    let source = &fixture.source;
    let logged = "SELECT @@gtid_binlog_pos";
    let before = source.value::<String>(logged).await?;
    let waits = "SET GLOBAL rpl_semi_sync_master_wait_point = AFTER_SYNC, rpl_semi_sync_master_timeout = 600000, \
        rpl_semi_sync_master_enabled = ON";
    source.run(&[waits]).await?;
    let loading = async {
        wait_until(TIMEOUT, "the logged GTID", async || Ok(source.value::<String>(logged).await? != before))
            .await?;
        ensure!(source.value::<String>("SELECT COUNT(*) FROM shop.n").await? == "100", "the row is visible");
        let leader = assign_task(&fixture, 1).await?;
        // The load must not trust the GTID, so it keeps asking for the visible position.
        let is_polling = "SELECT 1 FROM information_schema.GLOBAL_STATUS \
            WHERE VARIABLE_NAME = 'Com_show_status' AND VARIABLE_VALUE > 200";
        source.wait_for_row(is_polling).await?;
        source.run(&["SET GLOBAL rpl_semi_sync_master_enabled = OFF"]).await?;
        Ok(leader)
    };
    let (leader, ()) = tokio::try_join!(loading, source.run(&["INSERT INTO shop.n VALUES (-1, 'late')"]))?;
    finish_and_compare(&fixture, &leader).await
}

/// `BINLOG_GTID_POS()` is NULL after such an event.
#[tokio::test(flavor = "multi_thread")]
async fn a_load_starts_after_an_event_above_max_allowed_packet() -> Result<()> {
    let fixture = load_fixture(Flavor::MariaDb, true, 100, 100).await?;
    fixture
        .source
        .run(&[
            "CREATE TABLE shop.large (id INT PRIMARY KEY, v LONGBLOB)",
            "INSERT INTO shop.large VALUES (1, REPEAT('x', 3000000))",
            "UPDATE shop.large SET v = ''",
            "SET GLOBAL max_allowed_packet = 1048576",
        ])
        .await?;
    let (file, offset) = fixture.binlog_end().await?;
    let is_null = format!("SELECT BINLOG_GTID_POS('{file}', {offset}) IS NULL");
    assert_eq!(fixture.source.value::<String>(&is_null).await?, "1");
    let leader = assign_task(&fixture, 1).await?;
    finish_and_compare(&fixture, &leader).await
}
