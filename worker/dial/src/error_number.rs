//! The server errors that the worker acts on, in the order of their numbers.
//!
//! Names that start with `ER_`, `WARN_` or `CR_` are those of MySQL's error reference. MariaDB and TiDB use the same
//! numbers for them. [`classify_server_error`](crate::classify_server_error) decides which errors are worth a retry.

/// MySQL's `ER_SUBQUERY_NO_1_ROW`, which the worker provokes on purpose.
///
/// A guard statement, such as the fence of a write, has a subquery that returns two rows if its condition is violated. The
/// server then skips the rest of the multi-statement request.
pub const GUARD_FAILED: u16 = 1242;

/// MariaDB returns this, with errno 150, for a foreign key that InnoDB rejects.
pub const ER_CANT_CREATE_TABLE: u16 = 1005;
pub const ER_DISK_FULL: u16 = 1021;
pub const ER_DBACCESS_DENIED_ERROR: u16 = 1044;
pub const ER_ACCESS_DENIED_ERROR: u16 = 1045;
pub const ER_BAD_NULL_ERROR: u16 = 1048;
/// An unknown database.
pub const ER_BAD_DB_ERROR: u16 = 1049;
pub const ER_TABLE_EXISTS_ERROR: u16 = 1050;
/// An unknown table in DROP TABLE.
pub const ER_BAD_TABLE_ERROR: u16 = 1051;
pub const ER_NON_UNIQ_ERROR: u16 = 1052;
/// An unknown column.
pub const ER_BAD_FIELD_ERROR: u16 = 1054;
pub const ER_WRONG_FIELD_WITH_GROUP: u16 = 1055;
pub const ER_DUP_FIELDNAME: u16 = 1060;
pub const ER_DUP_ENTRY: u16 = 1062;
pub const ER_PARSE_ERROR: u16 = 1064;
pub const ER_NONUNIQ_TABLE: u16 = 1066;
pub const ER_TOO_LONG_KEY: u16 = 1071;
pub const ER_NO_SUCH_THREAD: u16 = 1094;
pub const ER_KILL_DENIED_ERROR: u16 = 1095;
/// TiDB and Percona XtraDB Cluster return this for errors that have no number of their own.
pub const ER_UNKNOWN_ERROR: u16 = 1105;
pub const ER_RECORD_FILE_FULL: u16 = 1114;
pub const ER_TOO_BIG_ROWSIZE: u16 = 1118;
/// The client's host matches no account.
pub const ER_HOST_NOT_PRIVILEGED: u16 = 1130;
pub const ER_PASSWORD_ANONYMOUS_USER: u16 = 1131;
pub const ER_MIX_OF_GROUP_FUNC_AND_FIELDS: u16 = 1140;
pub const ER_TABLEACCESS_DENIED_ERROR: u16 = 1142;
pub const ER_COLUMNACCESS_DENIED_ERROR: u16 = 1143;
pub const ER_NO_SUCH_TABLE: u16 = 1146;
pub const ER_NET_PACKET_TOO_LARGE: u16 = 1153;
pub const ER_FT_MATCHING_KEY_NOT_FOUND: u16 = 1191;
pub const ER_UNKNOWN_SYSTEM_VARIABLE: u16 = 1193;
pub const ER_LOCK_WAIT_TIMEOUT: u16 = 1205;
pub const ER_LOCK_DEADLOCK: u16 = 1213;
pub const ER_CANNOT_ADD_FOREIGN: u16 = 1215;
/// A global privilege, such as SUPER, is missing.
pub const ER_SPECIFIC_ACCESS_DENIED_ERROR: u16 = 1227;
pub const ER_WRONG_VALUE_FOR_VAR: u16 = 1231;
pub const ER_NOT_SUPPORTED_YET: u16 = 1235;
/// Every failure to send the binlog has this number, including a purged file.
pub const ER_SOURCE_FATAL_ERROR_READING_BINLOG: u16 = 1236;
pub const ER_NOT_SUPPORTED_AUTH_MODE: u16 = 1251;
pub const ER_WARN_DATA_OUT_OF_RANGE: u16 = 1264;
pub const WARN_DATA_TRUNCATED: u16 = 1265;
pub const ER_CANT_AGGREGATE_2COLLATIONS: u16 = 1267;
pub const ER_CANT_AGGREGATE_3COLLATIONS: u16 = 1270;
pub const ER_CANT_AGGREGATE_NCOLLATIONS: u16 = 1271;
pub const ER_UNKNOWN_COLLATION: u16 = 1273;
pub const ER_NON_UPDATABLE_TABLE: u16 = 1288;
/// A setting forbids the statement. A write gets this error under `read_only` or `super_read_only`.
pub const ER_OPTION_PREVENTS_STATEMENT: u16 = 1290;
pub const ER_DUPLICATED_VALUE_IN_TYPE: u16 = 1291;
pub const ER_UNSUPPORTED_PS: u16 = 1295;
pub const ER_GET_ERRMSG: u16 = 1296;
pub const ER_UNKNOWN_TIME_ZONE: u16 = 1298;
pub const ER_SP_ALREADY_EXISTS: u16 = 1304;
pub const ER_SP_DOES_NOT_EXIST: u16 = 1305;
pub const ER_QUERY_INTERRUPTED: u16 = 1317;
pub const ER_WRONG_OBJECT: u16 = 1347;
pub const ER_TRG_ALREADY_EXISTS: u16 = 1359;
pub const ER_TRG_DOES_NOT_EXIST: u16 = 1360;
pub const ER_NO_DEFAULT_FOR_FIELD: u16 = 1364;
pub const ER_TRUNCATED_WRONG_VALUE_FOR_FIELD: u16 = 1366;
pub const ER_PROCACCESS_DENIED_ERROR: u16 = 1370;
pub const ER_PASSWD_LENGTH: u16 = 1372;
pub const ER_DATA_TOO_LONG: u16 = 1406;
/// The table is newer than the snapshot.
pub const ER_TABLE_DEF_CHANGED: u16 = 1412;
pub const ER_BINLOG_UNSAFE_ROUTINE: u16 = 1418;
pub const ER_BINLOG_CREATE_ROUTINE_NEED_SUPER: u16 = 1419;
pub const ER_NO_REFERENCED_ROW_2: u16 = 1452;
pub const ER_MAX_PREPARED_STMT_COUNT_REACHED: u16 = 1461;
pub const ER_WRONG_STRING_LENGTH: u16 = 1470;
pub const ER_NON_INSERTABLE_TABLE: u16 = 1471;
pub const ER_PLUGIN_IS_NOT_LOADED: u16 = 1524;
pub const ER_EVENT_ALREADY_EXISTS: u16 = 1537;
pub const ER_EVENT_DOES_NOT_EXIST: u16 = 1539;
/// The server was started with the event scheduler disabled, so no event can run.
pub const ER_EVENTS_DB_ERROR: u16 = 1577;
pub const ER_WRONG_PARAMCOUNT_TO_NATIVE_FCT: u16 = 1582;
pub const ER_FUNC_INEXISTENT_NAME_COLLISION: u16 = 1630;
pub const ER_ACCESS_DENIED_NO_PASSWORD_ERROR: u16 = 1698;
pub const ER_INDEX_COLUMN_TOO_LONG: u16 = 1709;
pub const ER_CANT_EXECUTE_IN_READ_ONLY_TRANSACTION: u16 = 1792;
pub const ER_INNODB_ONLINE_LOG_TOO_BIG: u16 = 1799;
pub const ER_INTERNAL_ERROR: u16 = 1815;
pub const ER_NOT_VALID_PASSWORD: u16 = 1819;
pub const ER_MUST_CHANGE_PASSWORD: u16 = 1820;
/// MySQL 5.7 can return this if ALTER TABLE adds a foreign key between different types.
pub const ER_FK_INCORRECT_OPTION: u16 = 1825;
pub const ER_PASSWORD_FORMAT: u16 = 1827;
pub const ER_FK_COLUMN_CANNOT_CHANGE: u16 = 1832;
pub const ER_FK_COLUMN_CANNOT_CHANGE_CHILD: u16 = 1833;
pub const ER_READ_ONLY_MODE: u16 = 1836;
pub const ER_MUST_CHANGE_PASSWORD_LOGIN: u16 = 1862;
pub const ER_QUERY_TIMEOUT: u16 = 3024;
pub const ER_FIELD_IN_ORDER_NOT_SELECT: u16 = 3065;
pub const ER_RUN_HOOK_ERROR: u16 = 3100;
pub const ER_ACCOUNT_HAS_BEEN_LOCKED: u16 = 3118;
/// A plaintext connection under `require_secure_transport`. MariaDB returns [`ER_ACCESS_DENIED_ERROR`] instead.
pub const ER_SECURE_TRANSPORT_REQUIRED: u16 = 3159;
pub const ER_TABLE_WITHOUT_PK: u16 = 3750;
pub const ER_FK_INCOMPATIBLE_COLUMNS: u16 = 3780;
pub const ER_CHECK_CONSTRAINT_VIOLATED: u16 = 3819;
pub const ER_USER_ACCESS_DENIED_FOR_USER_ACCOUNT_BLOCKED_BY_PASSWORD_LOCK: u16 = 3955;
/// MySQL does not replace a JSON duality view with an ordinary view, or the reverse.
pub const OTHER_KIND_OF_VIEW: u16 = 6483;
/// A cascade outside InnoDB has opened too many tables.
pub const CASCADE_TABLE_LIMIT: u16 = 6575;

// An error of MySQL's client library.
pub const CR_NOT_IMPLEMENTED: u16 = 2054;

// Errors that only MariaDB has.
pub const MARIADB_STATEMENT_TIMEOUT: u16 = 1969;
pub const MARIADB_SLAVE_SAME_ID: u16 = 4052;
/// The account has reached `max_password_errors`.
pub const MARIADB_USER_IS_BLOCKED: u16 = 4150;
pub const MARIADB_ACCOUNT_HAS_BEEN_LOCKED: u16 = 4151;

// Errors that only TiDB has.
pub const TIDB_TRANSACTION_TOO_LARGE: u16 = 8004;
pub const TIDB_ENTRY_TOO_LARGE: u16 = 8025;
pub const TIDB_QUERY_MEMORY_EXCEEDED: u16 = 8175;
pub const TIDB_INVALID_AUTO_RANDOM: u16 = 8216;
