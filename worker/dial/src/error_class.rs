//! Classifies server error numbers. One table covers MySQL, MariaDB and TiDB, as sources and as targets.
use crate::error_number::{
    ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION, ER_DISK_FULL, ER_GET_ERRMSG, ER_INTERNAL_ERROR,
    ER_LOCK_DEADLOCK, ER_LOCK_WAIT_TIMEOUT, ER_OPTION_PREVENTS_STATEMENT, ER_QUERY_INTERRUPTED,
    ER_QUERY_TIMEOUT, ER_READ_ONLY_MODE, ER_RECORD_FILE_FULL, ER_RUN_HOOK_ERROR, ER_TABLE_DEF_CHANGED,
    ER_UNKNOWN_ERROR, MARIADB_STATEMENT_TIMEOUT, TIDB_QUERY_MEMORY_EXCEEDED, TIDB_TRANSACTION_TOO_LARGE,
};

/// What a server error implies: whether the statement took effect, and whether a retry can succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerErrorClass {
    /// The statement had no effect because of concurrent activity. The transaction can be retried at once on
    /// the same connection.
    Conflict,
    /// The statement had no effect, and will fail until the server is ready, is writable or has free
    /// resources again. The condition is temporary.
    Unavailable,
    /// The connection is closing, or the server aborted midway. The last statement may or may not have taken
    /// effect.
    OutcomeUnknown,
    /// A retry would fail in the same way.
    Permanent,
}

/// The error numbers of each class. An error that is not listed is permanent.
#[rustfmt::skip] // related numbers share a line and a comment
const ERROR_CLASSES: &[(ServerErrorClass, &[u16])] = &[
    (
        ServerErrorClass::Conflict,
        &[
            1020, // CHECKREAD: MariaDB's innodb_snapshot_isolation
            ER_LOCK_WAIT_TIMEOUT,
            ER_LOCK_DEADLOCK, // also of Galera's certification
            ER_TABLE_DEF_CHANGED,
            3101, // TRANSACTION_ROLLBACK_DURING_COMMIT: group replication
            8002, 8005, 8022, 9007, // TiDB: write conflicts at COMMIT
            8027, 8028, 8245, // TiDB: concurrent schema change
            8147, // TiDB: deferred check of unique keys
        ],
    ),
    (
        ServerErrorClass::Unavailable,
        &[
            3, 20, // a temporary file can't be written: disk full
            ER_DISK_FULL,
            1023, 1026, 1030, // ERROR_ON_CLOSE, ERROR_ON_WRITE, GET_ERRNO: of the storage engine, mostly a full disk
            1037, 1038, 1041, // out of memory, of sort memory, of resources
            1040, // CON_COUNT_ERROR: too many connections
            1047, // a Galera node that is not part of its cluster
            ER_RECORD_FILE_FULL,
            1129, // HOST_IS_BLOCKED
            1135, // CANT_CREATE_THREAD
            1203, 1226, // an account's connections and other limits
            1206, // LOCK_TABLE_FULL
            1223, // CANT_UPDATE_WITH_READLOCK: a backup
            ER_OPTION_PREVENTS_STATEMENT, // read_only, super_read_only
            1297, // GET_TEMPORARY_ERRMSG
            1637, // TOO_MANY_CONCURRENT_TRXS
            ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION, // a replica of a managed service
            ER_READ_ONLY_MODE,
            1874, // INNODB_READ_ONLY
            3019, // INNODB_UNDO_LOG_FULL
            3032, // SERVER_OFFLINE_MODE
            ER_RUN_HOOK_ERROR, // a member of a replication group without a majority
            3168, // SERVER_ISNT_AVAILABLE: the server is starting
            8055, 8229, 9006, // TiDB: a snapshot or transaction that is too old
            8176, 8252, // TiDB: the server's memory, a resource group's limit
            9001, 9003, 9004, 9008, 9012, 9013, // TiDB: a component is busy or not ready
        ],
    ),
    (
        ServerErrorClass::OutcomeUnknown,
        &[
            1053, // SERVER_SHUTDOWN
            1077, 1079, 1080, // the server is shutting down
            1152, 1154, 1155, 1156, 1157, 1158, 1159, 1160, 1161, 1184, // network errors
            1180, 1181, // ERROR_DURING_COMMIT, ERROR_DURING_ROLLBACK
            ER_QUERY_INTERRUPTED,
            1598, // BINLOG_LOGGING_IMPOSSIBLE
            1927, 3169, // the connection or the session was killed
            2006, 2013, // gone away, lost
            4031, // CLIENT_INTERACTION_TIMEOUT
            9002, 9005, 9010, 9011, // TiDB: a storage node or region is unavailable
        ],
    ),
];

/// Returns whether TiDB rejected a transaction because of its size or memory use. The transaction had no
/// effect, and smaller transactions may succeed.
pub fn is_transaction_too_large(code: u16, message: &str) -> bool {
    matches!(code, TIDB_TRANSACTION_TOO_LARGE | TIDB_QUERY_MEMORY_EXCEEDED)
        || (code == ER_UNKNOWN_ERROR && message.contains("Out Of Memory Quota"))
}

/// Classifies a server error by its number. The server's `message` is used only for TiDB's generic error
/// 1105.
pub fn classify_server_error(code: u16, message: &str) -> ServerErrorClass {
    if code == ER_UNKNOWN_ERROR && message.contains("Information schema is") {
        return ServerErrorClass::Conflict;
    }

    ERROR_CLASSES
        .iter()
        .find(|(_, codes)| codes.contains(&code))
        .map_or(ServerErrorClass::Permanent, |(class, _)| *class)
}

/// Returns whether an error says neither what has caused it nor whether the statement took effect. TiDB returns such
/// errors while its cluster changes a leader, and also for some statements that it will never accept.
pub fn is_unclassified_error(code: u16, message: &str) -> bool {
    // The numbers from 9000 belong to TiDB's storage, proxies and managed services.
    matches!(code, ER_UNKNOWN_ERROR | ER_GET_ERRMSG | ER_INTERNAL_ERROR | 9000..)
        && classify_server_error(code, message) == ServerErrorClass::Permanent
        && !is_transaction_too_large(code, message)
}

/// Returns whether a statement exceeded `max_statement_time` or `max_execution_time`. The statement had no
/// effect, and may be as slow on every retry.
pub fn is_statement_timeout(code: u16) -> bool {
    matches!(code, MARIADB_STATEMENT_TIMEOUT | ER_QUERY_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_number_has_one_class() {
        let mut all: Vec<u16> = ERROR_CLASSES.iter().flat_map(|(_, codes)| codes.iter().copied()).collect();
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count);
    }

    #[test]
    fn temporary_errors_are_distinguished_from_permanent_errors() {
        for (codes, expected) in [
            (&[1213, 1205, 8002][..], ServerErrorClass::Conflict),
            (&[1290, 1836, 3032, 1040, 1114, 1047, 1203, 3168], ServerErrorClass::Unavailable),
            (&[1053, 1317, 1927], ServerErrorClass::OutcomeUnknown),
            (&[1062, 1064, 1146, 1153, 1406, 1045], ServerErrorClass::Permanent),
        ] {
            for code in codes {
                assert_eq!(classify_server_error(*code, ""), expected, "{code}");
            }
        }
        assert_eq!(
            classify_server_error(1105, "Information schema is changed. [try again later]"),
            ServerErrorClass::Conflict
        );
        assert_eq!(classify_server_error(1105, "something else"), ServerErrorClass::Permanent);
    }
}
