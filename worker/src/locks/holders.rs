//! Asks the target which sessions hold a lock. Each function returns no session if the server does not show them.
use std::collections::{BTreeMap, BTreeSet};

use dm_schema::TableName;
use mysql_async::{Conn, Result};

use super::sessions::{Session, query_if_allowed};

/// The table of row lock waits with its columns for both transactions: in MySQL 5.7 and MariaDB, then in MySQL 8.
const ROW_WAIT_TABLES: [[&str; 3]; 2] = [
    ["information_schema.INNODB_LOCK_WAITS", "requesting_trx_id", "blocking_trx_id"],
    [
        "performance_schema.data_lock_waits",
        "REQUESTING_ENGINE_TRANSACTION_ID",
        "BLOCKING_ENGINE_TRANSACTION_ID",
    ],
];

/// The metadata locks in the Performance Schema, then in MariaDB's plugin, which lists only granted locks.
const METADATA_LOCK_QUERIES: [&str; 2] = [
    "SELECT t.PROCESSLIST_ID, IFNULL(l.OBJECT_SCHEMA, ''), IFNULL(l.OBJECT_NAME, ''), l.LOCK_TYPE, \
     l.LOCK_STATUS = 'GRANTED' FROM performance_schema.metadata_locks l \
     JOIN performance_schema.threads t ON t.THREAD_ID = l.OWNER_THREAD_ID WHERE t.PROCESSLIST_ID IS NOT NULL \
     AND l.OBJECT_TYPE IN ('TABLE', 'SCHEMA', 'GLOBAL', 'COMMIT', 'BACKUP', 'BACKUP LOCK') LIMIT 100000",
    "SELECT THREAD_ID, IFNULL(TABLE_SCHEMA, ''), IFNULL(TABLE_NAME, ''), LOCK_MODE, TRUE \
     FROM information_schema.METADATA_LOCK_INFO WHERE LOCK_TYPE <> 'User lock' LIMIT 100000",
];

/// The modes of a table's metadata lock that exclude writers.
const TABLE_MODES: [&str; 4] = ["SHARED_READ_ONLY", "SHARED_NO_WRITE", "SHARED_NO_READ_WRITE", "EXCLUSIVE"];
/// The modes of a global lock that exclude writers or DDL.
const GLOBAL_MODES: [&str; 6] = [
    "SHARED",
    "BACKUP_FTWRL1",
    "BACKUP_FTWRL2",
    "BACKUP_WAIT_FLUSH",
    "BACKUP_WAIT_DDL",
    "BACKUP_WAIT_COMMIT",
];

/// Returns the sessions at the end of the chain of row lock waits that starts at `waiter`. Killing a session that only
/// waits in the same queue would not help.
pub(super) async fn row_lock_holders(conn: &mut Conn, waiter: u64) -> Result<BTreeSet<u64>> {
    for [table, requesting, blocking] in ROW_WAIT_TABLES {
        let sql = format!(
            "SELECT DISTINCT r.trx_mysql_thread_id, b.trx_mysql_thread_id FROM {table} w \
             JOIN information_schema.INNODB_TRX r ON r.trx_id = w.{requesting} \
             JOIN information_schema.INNODB_TRX b ON b.trx_id = w.{blocking} AND b.trx_lock_structs > 0 LIMIT 10000"
        );
        if let Some(waits) = query_if_allowed(conn, &sql).await? {
            return Ok(chain_ends(&waits, waiter));
        }
    }
    Ok(BTreeSet::new())
}

/// Follows `waits`, pairs of a waiting and a blocking session, to the sessions that do not wait.
fn chain_ends(waits: &[(u64, u64)], waiter: u64) -> BTreeSet<u64> {
    let mut reached = BTreeSet::new();
    let mut queue = vec![waiter];
    while let Some(session) = queue.pop() {
        for &(waiting, blocking) in waits {
            if waiting == session && reached.insert(blocking) {
                queue.push(blocking);
            }
        }
    }

    reached.retain(|session| waits.iter().all(|(waiting, _)| waiting != session));
    reached
}

struct MetadataLock {
    session: u64,
    /// The quoted table or database. It is empty for a global lock.
    object: String,
    mode: String,
    is_granted: bool,
}

async fn read_metadata_locks(conn: &mut Conn) -> Result<Vec<MetadataLock>> {
    let lock =
        |(session, schema, table, mode, is_granted): (u64, String, String, String, bool)| MetadataLock {
            session,
            object: if schema.is_empty() { schema } else { TableName::new(schema, table).quoted() },
            mode: mode.trim_start_matches("MDL_").to_owned(),
            is_granted,
        };
    let mut locks = Vec::new();
    for sql in METADATA_LOCK_QUERIES {
        locks.extend(query_if_allowed(conn, sql).await?.into_iter().flatten().map(lock));
    }
    Ok(locks)
}

/// Returns the sessions that hold the metadata lock on `object` for which `waiter` waits. Corrects `object` if the server
/// names another one, such as the parent table of a foreign key.
pub(super) async fn metadata_lock_holders(
    conn: &mut Conn,
    sessions: &BTreeMap<u64, Session>,
    waiter: u64,
    object: &mut String,
) -> Result<BTreeSet<u64>> {
    let mut locks = read_metadata_locks(conn).await?;
    if let Some(requested) = locks.iter().find(|lock| lock.session == waiter && !lock.is_granted) {
        object.clone_from(&requested.object);
    }

    locks.retain(|lock| lock.is_granted && lock.session != waiter && lock.object == *object);
    let modes: &[&str] = if object.is_empty() { &GLOBAL_MODES } else { &TABLE_MODES };
    let excludes_writers = |lock: &MetadataLock| modes.contains(&lock.mode.as_str());
    if object.is_empty() || locks.iter().any(excludes_writers) {
        locks.retain(excludes_writers);
    } else {
        // No lock excludes writers, so a DDL statement is waiting for every user of the table, and all other statements
        // queue behind it. The sessions to report are the users that are not waiting themselves.
        locks.retain(|lock| sessions.get(&lock.session).is_none_or(|session| session.named_lock().is_none()));
    }
    Ok(locks.iter().map(|lock| lock.session).collect())
}
