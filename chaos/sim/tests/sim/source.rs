//! The simulated source, which streams transactions in a fixed order, and a replacement for the sync unit,
//! which batches them for the real target protocol.
use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, LazyLock},
    time::Duration,
};

use dm_binlog::{Flavor, GtidSet};
use dm_proto::error::Code;
use dm_target::{
    Attachment, Batch, CheckpointUpdate, ExecutedSet, ResumeState, StartPoint, TxnId, TxnIdMode,
};
use dm_worker_core::{
    context::SubtaskContext,
    target_server::target_failure,
    unit::{Unit, UnitEnd},
};
use dm_worker_db::{
    failure::{Failure, RetryPolicy},
    server::ServerInfo,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::Notify,
};

use crate::{
    ddl,
    extra_connections::build_indexes,
    net::{self, Listener, Stream},
};

pub const ADDRESS: &str = "source:3306";
const TRANSACTIONS_PER_BATCH: usize = 5;
/// The number of rows that are updated repeatedly. As a key, this value means that no such row is changed.
pub const HOT_KEYS: u64 = 4;
const LEDGER: &str = "`db`.`ledger`";
const HOT_TABLE: &str = "`db`.`hot`";

/// The transactions committed on each source, in order, each with its optional hot key. Transaction `n`
/// (from 1) inserts `n` into a table without a key. If it has a hot key, it also updates that row from its previous
/// value to `n`.
#[derive(Default)]
pub struct Sources {
    pub committed: BTreeMap<String, Vec<Option<u64>>>,
    /// The GTID of each transaction, by source.
    pub txn_ids: BTreeMap<String, Vec<TxnId>>,
    on_commit: Arc<Notify>,
}

static SOURCES: LazyLock<Mutex<Sources>> = LazyLock::new(Mutex::default);

pub fn sources() -> MutexGuard<'static, Sources> {
    SOURCES.lock()
}

impl Sources {
    pub fn commit(&mut self, source: &str, key: Option<u64>) {
        let names = self.txn_ids.entry(source.to_owned()).or_default();
        names.push(txn(source, names.len() as u64 + 1));
        let key = if ddl::is_ddl(names.len() as u64) { None } else { key };
        self.committed.entry(source.to_owned()).or_default().push(key);
        self.on_commit.notify_waiters();
    }

    /// Returns the value that transaction `n` finds in its hot row, or 0 if the row does not exist yet.
    fn previous_hot_value(&self, source: &str, n: usize) -> u64 {
        let all = self.committed.get(source).map(Vec::as_slice).unwrap_or_default();
        let key = all[n - 1];
        all[..n - 1].iter().rposition(|k| *k == key).map_or(0, |at| at as u64 + 1)
    }

    fn get(&self, source: &str, n: usize) -> Option<(u64, u64)> {
        match *self.committed.get(source)?.get(n - 1)? {
            Some(key) => Some((key, self.previous_hot_value(source, n))),
            None => Some((HOT_KEYS, 0)),
        }
    }
}

/// Accepts connections and streams transactions until the host is killed.
pub async fn serve() {
    let listener = Listener::bind(ADDRESS);
    loop {
        let stream = listener.next().await;
        // An error only means that the client disconnected.
        tokio::spawn(async move { drop(dump(stream).await) });
    }
}

/// Streams transactions to one client. The request is a length-prefixed source id and the first transaction
/// number. Each record has the number, the hot key and that row's previous value.
async fn dump(mut stream: Stream) -> io::Result<()> {
    let length = stream.read_u32().await?;
    let mut name = vec![0; length as usize];
    stream.read_exact(&mut name).await?;
    let source = String::from_utf8_lossy(&name).into_owned();
    let mut n = usize::try_from(stream.read_u64().await?).map_err(io::Error::other)?;
    loop {
        let news = sources().on_commit.clone();
        let news = news.notified();
        let next = sources().get(&source, n);
        let Some((key, before)) = next else {
            // Send heartbeats, so that the client can detect a dead connection.
            if tokio::time::timeout(Duration::from_millis(500), news).await.is_err() {
                write(&mut stream, [0, 0, 0]).await?;
            }
            continue;
        };
        write(&mut stream, [n as u64, key, before]).await?;
        n += 1;
    }
}

async fn write(stream: &mut Stream, numbers: [u64; 3]) -> io::Result<()> {
    let bytes: Vec<u8> = numbers.iter().flat_map(|n| n.to_be_bytes()).collect();
    stream.write_all(&bytes).await
}

async fn read(stream: &mut Stream) -> io::Result<[u64; 3]> {
    let reading =
        async { Ok([stream.read_u64().await?, stream.read_u64().await?, stream.read_u64().await?]) };
    match tokio::time::timeout(Duration::from_secs(3), reading).await {
        Ok(numbers) => numbers,
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}

fn server_uuid(source: &str) -> String {
    format!("3e11fa47-71ca-11e1-9e33-{:012x}", crc32fast::hash(source.as_bytes()))
}

/// Returns the server identity that the product derives from the source's system variables.
pub fn identity(source: &str) -> ServerInfo {
    let variables = [
        ("version", "9.7.0"),
        ("server_id", "1"),
        ("gtid_mode", "ON"),
        ("server_uuid", &server_uuid(source)),
    ];
    ServerInfo::from_variables(variables.map(|(name, value)| (name.to_owned(), value.to_owned())))
}

fn txn(source: &str, n: u64) -> TxnId {
    TxnId::parse(TxnIdMode::MySqlGtid, &format!("{}:{n}", server_uuid(source))).unwrap()
}

/// Replaces the worker's sync unit.
pub struct SimulatedSync;

pub fn unit() -> Box<dyn Unit> {
    Box::new(SimulatedSync)
}

#[tonic::async_trait]
impl Unit for SimulatedSync {
    fn name(&self) -> &'static str {
        "Sync"
    }

    async fn run(
        self: Box<Self>,
        context: &SubtaskContext,
        attachment: Attachment,
        resume: ResumeState,
    ) -> Result<UnitEnd, Failure> {
        let failed = |e: &dm_target::TargetError| {
            target_failure(&context.process, &context.task, &context.source_id, e)
        };
        if let Some(record) = &resume.unfinished_ddl {
            ddl::recover(&attachment, record).await.map_err(|e| failed(&e))?;
        }
        if resume.checkpoint.is_none() {
            let start = StartPoint {
                executed: ExecutedSet::from_gtid_set(GtidSet::parse(Flavor::MySql, "").unwrap()),
                source_identity: context.identity.unique_id(),
                source_fingerprint: String::new(),
                schemas: Vec::new(),
                windows: String::new(),
                rules: Vec::new(),
                extra_statements: Vec::new(),
            };
            attachment.begin(start).await.map_err(|e| failed(&e))?;
        }
        let executed = attachment.executed();
        let streaming = stream(&context.source_id, &attachment, &executed, &failed);
        let checkpointing = async {
            loop {
                tokio::time::sleep(Duration::from_secs(1)).await;
                attachment.checkpoint(CheckpointUpdate::default()).await.map_err(|e| failed(&e))?;
            }
        };
        tokio::select! {
            biased;
            () = context.drain.cancelled() => {}
            error = attachment.failed() => return Err(failed(&error)),
            ended = streaming => return ended,
            ended = checkpointing => return ended,
            error = build_indexes(&attachment, context) => return Err(failed(&error)),
        }
        attachment.close().await.map_err(|e| failed(&e))?;
        Ok(UnitEnd::Drained)
    }
}

/// Streams from the first transaction that is missing from `executed`, skips those in the set, and submits
/// the others in batches.
async fn stream(
    source: &str,
    attachment: &Attachment,
    executed: &ExecutedSet,
    failed: &(dyn Fn(&dm_target::TargetError) -> Failure + Sync),
) -> Result<UnitEnd, Failure> {
    let lost = |e: io::Error| {
        Failure::new(Code::BinlogRead, "the simulated source is gone")
            .cause(e)
            .retry_policy(RetryPolicy::Unreachable)
    };
    let first = (1..).find(|n| !executed.contains(&txn(source, *n))).unwrap_or(1);
    let connecting = tokio::time::timeout(Duration::from_secs(2), net::connect(ADDRESS.to_owned()));
    let mut stream =
        connecting.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(lost)?;
    let mut request = u32::try_from(source.len()).unwrap_or(0).to_be_bytes().to_vec();
    request.extend_from_slice(source.as_bytes());
    request.extend_from_slice(&first.to_be_bytes());
    stream.write_all(&request).await.map_err(lost)?;
    let mut batch = Batch::new();
    loop {
        let [n, key, before] = read(&mut stream).await.map_err(lost)?;
        if n > 0 && !executed.contains(&txn(source, n)) {
            if ddl::is_ddl(n) {
                if !batch.txns.is_empty() {
                    attachment.submit(std::mem::take(&mut batch)).await.map_err(|e| failed(&e))?;
                }
                attachment.wait_for_previous_ddl().await.map_err(|e| failed(&e))?;
                ddl::apply(attachment, source, n, txn(source, n)).await.map_err(|e| failed(&e))?;
            } else {
                if ddl::is_ddl(n - 1) && n.is_multiple_of(2) {
                    // Rows can follow a postponed record too, as after a statement that a filter skips.
                    attachment.wait_for_previous_ddl().await.map_err(|e| failed(&e))?;
                }
                append_transaction(source, [n, key, before], &mut batch);
            }
        }
        // Submit the batch when it is full or a lane is idle.
        if batch.txns.len() >= TRANSACTIONS_PER_BATCH
            || (!batch.txns.is_empty() && attachment.stats().in_flight < 2)
        {
            attachment.submit(std::mem::take(&mut batch)).await.map_err(|e| failed(&e))?;
        }
    }
}

fn append_transaction(source: &str, [n, key, before]: [u64; 3], batch: &mut Batch) {
    let insert = format!("INSERT INTO {LEDGER} (`source`, `n`) VALUES ('{source}', {n})");
    batch.push_statement(insert.as_bytes(), Some(1), true);
    batch.txns.push(txn(source, n));
    if key == HOT_KEYS {
        batch.rows += 1;
        return;
    }
    let hot = match before {
        0 => format!("INSERT INTO {HOT_TABLE} (`source`, `k`, `n`) VALUES ('{source}', {key}, {n})"),
        before => format!(
            "UPDATE {HOT_TABLE} SET `n` = {n} WHERE `source` = '{source}' AND `k` = {key} AND `n` = {before}"
        ),
    };
    batch.push_statement(hot.as_bytes(), Some(1), true);
    batch.tokens.push(key + 1);
    batch.reads.pages.push(b"SELECT 'page'".to_vec());
    batch.rows += 2;
}

/// Creates the data tables on the simulated target.
pub fn create_tables() {
    let mut database = crate::target_server::database();
    database.tables.create("db.ledger", Vec::new());
    database.tables.create("db.hot", vec!["source".to_owned(), "k".to_owned()]);
}
