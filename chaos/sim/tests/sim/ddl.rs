//! Replicated DDL, which runs in series so that consecutive statements share their commits.
//!
//! The statement of transaction `n` inserts `n` into the ledger outside any transaction, so the oracle notices a
//! statement that runs twice or never. The definition of a source's table is the number of its last statement.
use dm_binlog::BinlogPosition;
use dm_target::{
    Attachment, CheckpointUpdate, ConcurrentDdl, DdlClass, DdlDecision, DdlObject, DdlRecord, DdlStep,
    TargetError, TxnId,
};

use crate::{
    extra_connections::extra_connections,
    target_server::{Database, Row, Value, number},
};

/// A series of `SERIES_LENGTH` DDL statements begins at each multiple of this transaction number.
const SERIES_INTERVAL: u64 = 17;
const SERIES_LENGTH: u64 = 4;

pub fn is_ddl(n: u64) -> bool {
    extra_connections().replicates_ddl && n >= SERIES_INTERVAL && n % SERIES_INTERVAL < SERIES_LENGTH
}

/// Applies transaction `n` as the sync unit does, and leaves its statement running.
pub async fn apply(attachment: &Attachment, source: &str, n: u64, txn: TxnId) -> Result<(), TargetError> {
    let step = DdlStep {
        txn: Some(txn.clone()),
        ordinal: 0,
        last: true,
        sql: format!("CREATE INDEX '{source}' {n}").into_bytes(),
        class: DdlClass::Decidable,
        objects: vec![DdlObject { schema: "db".to_owned(), table: Some(source.to_owned()) }],
        session: Vec::new(),
        concurrent: true,
    };
    attachment.checkpoint_before_ddl(CheckpointUpdate::default(), &step).await?;

    let start = BinlogPosition::new("binlog.000001", n);
    attachment.begin_ddl(ConcurrentDdl { txn, start, tables: Vec::new(), steps: vec![step] }).await
}

/// Resolves the intent that a takeover has found, as the sync unit does.
pub async fn recover(attachment: &Attachment, record: &DdlRecord) -> Result<(), TargetError> {
    // An index build that gets no connection of its own has an intent record, which the load discards too.
    let has_run = record.txn.is_some() && attachment.decide_ddl(record).await? == Some(DdlDecision::Executed);
    if has_run {
        attachment.resolve_ddl(record, DdlDecision::Executed).await
    } else {
        attachment.forget_ddl(record).await
    }
}

/// Returns the definition of the table of `source` on the target.
pub fn definition(database: &Database, source: &Value) -> Value {
    let is_statement = |row: &&Row| row.get("source") == Some(source) && row.contains_key("ddl");
    let last = database.tables.committed("db.ledger").filter(is_statement).map(|row| number(row, "n")).max();
    Value::Text(format!("after {}", last.unwrap_or(0)).into_bytes())
}

/// Returns the transactions of the replicated statements whose record is an intent.
pub fn open_intents(database: &Database) -> Vec<String> {
    let mut intents = Vec::new();
    for row in database.tables.committed("dm_meta.t_ddl") {
        if let Some(Value::Text(txn)) = row.get("txn")
            && row.get("state") == Some(&Value::Text(b"intent".to_vec()))
            && !txn.starts_with(b"load:")
        {
            intents.push(String::from_utf8_lossy(txn).into_owned());
        }
    }
    intents
}
