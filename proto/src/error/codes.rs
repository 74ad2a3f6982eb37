//! The table of error codes. Errors that DM also has keep DM's numbers; raft-dm's own start at 51000.
//!
//! Each entry has the name, number, class, scope, level and retry verdict, then the meaning and the
//! workaround. Workarounds that start with "Please" are DM's exact text, which scripts may match. A workaround that
//! advises a reload has a [`TRUNCATE_SLOT`](crate::advice::TRUNCATE_SLOT).

use super::{Entry, Level::*, Scope::*, Verdict::*};

macro_rules! codes {
    ($($name:ident $number:literal $class:literal $scope:ident $level:ident $verdict:ident,
       $meaning:literal, $workaround:literal;)*) => {
        /// An error code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Code {
            $(#[doc = $meaning] $name = $number,)*
        }

        /// All entries, ordered by number.
        pub(super) const TABLE: &[Entry] = &[$(Entry {
            code: Code::$name, number: $number, class: $class, scope: $scope, level: $level,
            verdict: $verdict, meaning: $meaning, workaround: $workaround,
        },)*];
    };
}

codes! {
    DatabaseOpen 10001 "database" NotSet High Retryable,
        "A connection to a database could not be opened.",
        "Check the address, user and password, and that the database server is running and reachable.";
    DatabaseBadConnection 10002 "database" NotSet High Retryable,
        "A connection to a database was closed before it was used.",
        "The task retries automatically. If this happens often, check the network.";
    DatabaseInvalidConnection 10003 "database" NotSet High Retryable,
        "A database connection was lost during a statement, so the result of the statement is unknown.",
        "The task reconnects automatically and resumes from its checkpoint on the target. If this happens often, check the network.";
    DatabaseQuery 10005 "database" NotSet High Retryable,
        "A database query failed or timed out.",
        "Check that the database server responds, and fix the error that it reported.";
    DatabaseExecute 10006 "database" NotSet High NeedsPerson,
        "A statement failed on the target.",
        "Fix the data or the table definition that the target's error refers to, then run `dmctl resume-task`.";
    GtidUnparseable 11009 "functional" Internal High NeedsPerson,
        "A GTID set cannot be parsed.",
        "Check `binlog-gtid` in the task file, and `relay-binlog-gtid` in the source file.";
    FlavorInvalid 11010 "functional" Internal Medium NeedsPerson,
        "`flavor` of a source is neither `mysql` nor `mariadb`.",
        "Set `flavor` to `mysql` or `mariadb`, or remove the key to have the flavor detected.";
    PositionBeyondEnd 11106 "functional" Internal High NeedsPerson,
        "The position does not exist in the source's binlog, or is not at an event boundary.",
        "Check `binlog-name` and `binlog-pos` in the task file. `SHOW BINARY LOGS` on the source lists the binlog files and their sizes.";
    TlsInvalid 11112 "functional" Internal Medium NeedsPerson,
        "A TLS certificate, key or setting is invalid.",
        "Check `ssl-ca`, `ssl-cert` and `ssl-key`, and the files that they refer to.";
    MasterStatusEmpty 11125 "functional" Upstream Medium NeedsPerson,
        "Binary logging is disabled on the source, or the source does not report its binlog position.",
        "Enable binary logging on the source (`log_bin`), and grant REPLICATION CLIENT (MariaDB: BINLOG MONITOR) to the source account.";
    RowImageIncomplete 11126 "binlog-op" Upstream High NeedsPerson,
        "A row image in the binlog lacks required columns.",
        "Set `binlog_row_image=FULL` on the source, including in sessions that are already open.";
    IgnoreItemUnknown 20001 "config" Internal Medium NeedsPerson,
        "`ignore-checking-items` contains an unknown pre-check name.",
        "Use one of the listed names, or `all`.";
    ConfigYaml 20003 "config" Internal Medium NeedsPerson,
        "A task or source file is not valid YAML, has an unknown key, or has a missing or invalid value.",
        "Correct the reported problem in the task or source file.";
    SourceIdMissing 20005 "config" Internal Medium NeedsPerson,
        "An entry of `mysql-instances` has no `source-id`.",
        "Set `source-id` in every entry.";
    SourceIdTooLong 20006 "config" Internal Medium NeedsPerson,
        "A `source-id` is longer than 32 characters.",
        "Shorten `source-id`.";
    OnlineSchemeUnknown 20007 "config" Internal Medium NeedsPerson,
        "`online-ddl-scheme` of a task is neither `gh-ost` nor `pt`.",
        "Remove `online-ddl-scheme`. The default, `online-ddl: true`, supports both gh-ost and pt-online-schema-change.";
    TimezoneInvalid 20008 "config" Internal Medium NeedsPerson,
        "`timezone` of a task is not a valid time zone, or the target does not know it.",
        "Set `timezone` to a name such as `Europe/Berlin` or to an offset from `-12:59` to `+14:00`, or remove the key to use the default.";
    MetaIncomplete 20011 "config" Internal Medium NeedsPerson,
        "`meta` has neither `binlog-name` nor `binlog-gtid`.",
        "Set `binlog-name` or `binlog-gtid`, or remove `meta` to start from the source's current binlog position.";
    InstancesMissing 20013 "config" Internal Medium NeedsPerson,
        "`mysql-instances` of a task is missing or empty.",
        "Add an entry with a `source-id` to `mysql-instances`.";
    InstanceRepeated 20014 "config" Internal Medium NeedsPerson,
        "Two entries of `mysql-instances` have the same `source-id`.",
        "List each source only once.";
    MydumperTwice 20015 "config" Internal Medium NeedsPerson,
        "An entry of `mysql-instances` has both `mydumper-config-name` and `mydumper`.",
        "Remove either `mydumper-config-name` or `mydumper`.";
    LoaderTwice 20016 "config" Internal Medium NeedsPerson,
        "An entry of `mysql-instances` has both `loader-config-name` and `loader`.",
        "Remove either `loader-config-name` or `loader`.";
    SyncerTwice 20017 "config" Internal Medium NeedsPerson,
        "An entry of `mysql-instances` has both `syncer-config-name` and `syncer`.",
        "Remove either `syncer-config-name` or `syncer`.";
    TaskNameInvalid 20019 "config" Internal Medium NeedsPerson,
        "The task name is missing or invalid.",
        "Set `name` to at most 53 characters, without control characters.";
    TaskModeInvalid 20020 "config" Internal Medium NeedsPerson,
        "`task-mode` of a task is missing or unknown.",
        "Set `task-mode` to `all`, `full`, `incremental`, `dump`, `load` or `load&sync`.";
    TargetMissing 20021 "config" Internal Medium NeedsPerson,
        "A task has no `target-database`.",
        "Set `target-database`.";
    MetaMissing 20022 "config" Internal Medium NeedsPerson,
        "A task has no binlog position to start from.",
        "Set `meta` in the task file, or run `dmctl start-task` with `--start-time`.";
    RouteUnknown 20023 "config" Internal Medium NeedsPerson,
        "`route-rules` refers to a route that `routes` does not define.",
        "Define the route in `routes`, or correct the name.";
    FilterUnknown 20024 "config" Internal Medium NeedsPerson,
        "`filter-rules` refers to a filter that `filters` does not define.",
        "Define the filter in `filters`, or correct the name.";
    AllowListUnknown 20026 "config" Internal Medium NeedsPerson,
        "An entry of `mysql-instances` refers to a `block-allow-list` that the task does not define.",
        "Define the list in the task's `block-allow-list`, or correct the name.";
    MydumperUnknown 20027 "config" Internal Medium NeedsPerson,
        "`mydumper-config-name` refers to a block that `mydumpers` does not define.",
        "Define the block in `mydumpers`, or correct the name.";
    LoaderUnknown 20029 "config" Internal Medium NeedsPerson,
        "`loader-config-name` refers to a block that `loaders` does not define.",
        "Define the block in `loaders`, or correct the name.";
    SyncerUnknown 20030 "config" Internal Medium NeedsPerson,
        "`syncer-config-name` refers to a block that `syncers` does not define.",
        "Define the block in `syncers`, or correct the name.";
    TaskSourceUnknown 20031 "config" Internal Medium NeedsPerson,
        "A task refers to a source that does not exist in the cluster.",
        "Create the source with `dmctl operate-source create FILE`, or correct its `source-id` in the task file.";
    RuleRepeated 20032 "config" Internal Medium NeedsPerson,
        "An entry of `mysql-instances` lists a rule twice.",
        "List each rule only once.";
    ShardModeInvalid 20033 "config" Internal Medium NeedsPerson,
        "`shard-mode` of a task is neither `pessimistic` nor `optimistic`.",
        "Set `shard-mode` to `pessimistic` or `optimistic`, or remove the key.";
    FilterInvalid 20037 "config" Internal Medium NeedsPerson,
        "A binlog event filter is invalid.",
        "Correct the reported key of the filter.";
    RuleUnused 20038 "config" Internal High NeedsPerson,
        "A route or filter is defined, but no entry of `mysql-instances` uses it.",
        "Add the rule to `route-rules`, `filter-rules` or `expression-filters` in `mysql-instances`, or remove it.";
    ExpressionFilterKinds 20039 "config" Internal High NeedsPerson,
        "An expression filter has no expression, or expressions for more than one of insert, update and delete.",
        "Define a separate filter, with its expression, for each kind of change.";
    ExpressionFilterUnknown 20040 "config" Internal High NeedsPerson,
        "`expression-filters` refers to a filter that `expression-filter` does not define.",
        "Define the filter in `expression-filter`, or correct the name.";
    ExpressionFilterGrammar 20041 "config" Internal High NeedsPerson,
        "An expression filter has an invalid or unsupported expression.",
        "Use only columns of the table, literals, and supported operators and functions.";
    ExpressionFilterPlace 20042 "config" Internal High NeedsPerson,
        "An expression filter has no `schema` or no `table`.",
        "Set `schema` and `table` to the exact names on the source. Patterns are not supported.";
    BackoffInvalid 20043 "config" Internal Medium NeedsPerson,
        "`backoff-max` in the `checker` of a source is below one second.",
        "Remove `backoff-max`, which has no effect.";
    AllowListInvalid 20044 "config" Internal Medium NeedsPerson,
        "A pattern of a `block-allow-list` is invalid.",
        "Use `*` only at the end of a pattern, or write a regular expression that begins with `~`.";
    RouteInvalid 20045 "config" Internal High NeedsPerson,
        "A route is invalid.",
        "Correct the reported key of the route.";
    ChunkSizeInvalid 20047 "config" Internal Medium NeedsPerson,
        "`chunk-filesize` is not a size.",
        "Specify a number of MiB, or a size such as `64MiB`.";
    OnlineDdlRegexInvalid 20048 "config" Internal Medium NeedsPerson,
        "A rule of `shadow-table-rules` or `trash-table-rules` is invalid.",
        "Use a regular expression with exactly one capture group, which matches the name of the table being altered.";
    CollationModeInvalid 20052 "config" Internal Medium NeedsPerson,
        "`collation_compatible` of a task is unknown.",
        "Set `collation_compatible` to `loose` or `strict`, or remove the key.";
    ImportModeInvalid 20053 "config" Internal Medium NeedsPerson,
        "`import-mode` of a loader is unknown.",
        "Set `import-mode` to `logical`, or remove the key.";
    OnDuplicateInvalid 20054 "config" Internal Medium NeedsPerson,
        "`on-duplicate-logical` of a loader is unknown.",
        "Use `error`, `replace` or `ignore`.";
    ValidatorModeInvalid 20055 "config" Internal Medium NeedsPerson,
        "The mode of a validator is unknown.",
        "Use `none`, `fast` or `full`.";
    ValidatorUnknown 20056 "config" Internal Medium NeedsPerson,
        "`validator-config-name` refers to a block that `validators` does not define.",
        "Define the block in `validators`, or correct the name.";
    StartTimeTooLate 20057 "config" Internal High NeedsPerson,
        "`--start-time` is in the future, or the source has no binlog to search.",
        "Specify an earlier time that the source's binlog covers.";
    SafeModeDurationInvalid 20060 "config" Internal Medium NeedsPerson,
        "`safe-mode-duration` is not a duration.",
        "Remove `safe-mode-duration`, which has no effect.";
    SafeModeContradiction 20061 "config" Internal Medium NeedsPerson,
        "`safe-mode: true` and `safe-mode-duration: 0s` contradict each other.",
        "Remove either `safe-mode` or `safe-mode-duration`.";
    OnDuplicatePhysicalInvalid 20062 "config" Internal Medium NeedsPerson,
        "`on-duplicate-physical` of a loader is unknown.",
        "Remove `on-duplicate-physical`, which has no effect.";
    ChecksumPhysicalInvalid 20063 "config" Internal Medium NeedsPerson,
        "`checksum-physical` of a loader is unknown.",
        "Remove `checksum-physical`, which has no effect.";
    ColumnMappingRemoved 20064 "config" Internal Medium NeedsPerson,
        "Column mappings are not supported.",
        "Remove the column mappings. To record the origin of each row in a column, use `extract-table`, `extract-schema` or `extract-source` in a route.";
    AnalyzeInvalid 20065 "config" Internal Medium NeedsPerson,
        "`analyze` of a loader is unknown.",
        "Remove `analyze`, which has no effect.";
    StrictOptimisticInvalid 20066 "config" Internal Medium NeedsPerson,
        "`strict-optimistic-shard-mode` is set without `shard-mode: optimistic`.",
        "Set `shard-mode: optimistic`, or remove `strict-optimistic-shard-mode`.";
    SecretKeyInvalid 20067 "config" Internal Medium NeedsPerson,
        "The file at `secret-key-path` cannot be read or does not contain a valid key.",
        "Copy the cluster's key file (64 hexadecimal digits) to every master. For a new cluster, generate a key with `openssl rand -hex 32`.";
    ForeignKeyChecksConflict 20070 "config" Internal Medium NeedsPerson,
        "`foreign_key_checks` is on in the target's `session`, and a syncer has `compact` or `multiple-rows`.",
        "Remove `compact` and `multiple-rows`. They have no effect on replication.";
    SessionVariable 20071 "config" Internal Medium NeedsPerson,
        "A variable in `session` of the task's `target-database` cannot be set.",
        "Remove the variable, or correct its value.";
    PositionTextInvalid 22003 "binlog-op" Internal High NeedsPerson,
        "A binlog position cannot be parsed.",
        "Write the position as FILE:OFFSET, for example `mysql-bin.000001:4`.";
    CheckpointBroken 24002 "checkpoint" Internal High NeedsPerson,
        "The task's checkpoint on the target is unreadable or inconsistent.",
        "Upgrade all workers to the same version, then run `dmctl resume-task`. If the error persists, reload the tables: run `dmctl stop-task`, empty the copied tables on the target{truncate-statements}, then run `dmctl start-task --remove-meta`.";
    TargetsDifferByCase 26001 "task-check" Internal Medium NeedsPerson,
        "The names of two tables on the target differ only in letter case.",
        "Change the routes so that the target table names differ in more than letter case.";
    CheckOpenDatabase 26002 "task-check" Internal High NeedsPerson,
        "The pre-check cannot connect to a database, or timed out.",
        "Check the address, user and password, and that the database server is running and reachable.";
    CheckFailed 26005 "task-check" Internal Medium NeedsPerson,
        "The pre-check failed.",
        "Fix the reported problems, or add the failed check to `ignore-checking-items` in the task file.";
    CheckGtidMode 26007 "task-check" Internal Medium NeedsPerson,
        "`enable-gtid` is set for a source that does not use GTIDs.",
        "Set `gtid_mode=ON` on the source, or `enable-gtid: false` in the source file.";
    RelayRead 30015 "relay-unit" Upstream High Retryable,
        "The source's binlog cannot be read into the relay log.",
        "Check that the source is running and reachable. The worker retries automatically, and tasks read directly from the source in the meantime.";
    RelayPurgeForbidden 30037 "relay-unit" Internal High NeedsPerson,
        "The relay log cannot be purged, because a task has not reported which files it needs.",
        "Wait until every task of the source is replicating the binlog or has been stopped, then retry.";
    DumpFailed 32001 "dump-unit" Internal High Retryable,
        "The source's tables cannot be read, or the dump files cannot be written.",
        "Fix the reported cause. The task retries transient errors automatically.";
    DumpLockRefused 32004 "dump-unit" Internal High NeedsPerson,
        "The source's tables cannot be locked for a consistent snapshot.",
        "Grant RELOAD or LOCK TABLES to the source account.";
    LoadFailed 34019 "load-unit" Internal High NeedsPerson,
        "Rows cannot be loaded into the target.",
        "Fix the reported cause, then run `dmctl resume-task`.";
    DmlStatement 36014 "sync-unit" Internal High NeedsPerson,
        "A change was logged in statement format instead of row format.",
        "Set `binlog_format=ROW` on the source, including in sessions that are already open.";
    ColumnCountMismatch 36027 "sync-unit" Internal High NeedsPerson,
        "The columns of a row event do not match the target table, or the tracked definition of the source table.",
        "If the target table lacks a column, add the column there. If the tracked definition is wrong, set the definition that the table had at this position with `dmctl binlog-schema update TASK DATABASE TABLE FILE`. Then run `dmctl resume-task`.";
    ShardConflict 36062 "sync-unit" Internal High NeedsPerson,
        "A shard's DDL statement conflicts with the other shards of the merged table, and waiting cannot resolve the conflict or `strict-optimistic-shard-mode` is set.",
        "Apply the same change to the other shards, or inspect the lock with `dmctl shard-ddl-lock`. Then run `dmctl resume-task`.";
    DdlUnparseable 36067 "sync-unit" Internal High NeedsPerson,
        "A DDL statement or table definition cannot be parsed, or cannot be executed on the target as written.",
        "Apply the change on the target manually, then run `dmctl binlog skip`. Alternatively, exclude the table with the task's `block-allow-list`.";
    BinlogRead 36069 "sync-unit" Upstream High Retryable,
        "The next event of the source's binlog could not be read.",
        "Check that the source is running and reachable. If it is, inspect its binlog with mysqlbinlog.";
    TargetTableMissing 36070 "sync-unit" Downstream High NeedsPerson,
        "A table does not exist on the target.",
        "Create the table on the target, then run `dmctl resume-task`. Afterwards, `dmctl diff --repair` copies the missing values.";
    MasterConfigToml 38011 "dm-master" Internal Medium NeedsPerson,
        "The configuration file of dm-master is unreadable or invalid.",
        "Check the path of the configuration file, or correct the reported key.";
    MasterDurationInvalid 38014 "dm-master" Internal Medium NeedsPerson,
        "A duration in dm-master's configuration is invalid.",
        "Specify a duration with a unit, such as `200ms` or `30s`, within the range that the key allows.";
    WorkerAnsweredError 38032 "dm-master" Internal High NeedsPerson,
        "A worker returned an error.",
        "Please execute `query-status` to check status.";
    WorkerTimeout 38033 "dm-master" Internal High Retryable,
        "A request to a worker timed out. It may still have taken effect.",
        "Please execute `query-status` to check status.";
    MasterAddrInvalid 38035 "dm-master" Internal High NeedsPerson,
        "An address in the configuration of dm-master is missing or not valid.",
        "Specify the address as `host:port`.";
    InvalidOperation 38041 "dm-master" Internal Medium NeedsPerson,
        "The operation is unknown, has invalid arguments, or is not supported for this object.",
        "Check the command and its arguments.";
    AdvertiseAddrInvalid 38042 "dm-master" Internal High NeedsPerson,
        "The address that dm-master advertises is not reachable from other machines.",
        "Set `advertise-addr` and `advertise-peer-urls` to a `host:port` that the other members can reach.";
    NotLeader 38043 "dm-master" Internal High Retryable,
        "The master is not the leader and cannot forward the request to the leader.",
        "Retry the command. If the error persists, make sure that a majority of the masters is running.";
    StageNotReached 38045 "dm-master" Internal Medium Retryable,
        "The command timed out before the expected stage was reached. It may still take effect.",
        "Please execute `query-status` to check status.";
    WorkerConfigToml 40004 "dm-worker" Internal Medium NeedsPerson,
        "The configuration file of dm-worker is invalid.",
        "Correct the reported key.";
    SourceConfigIdMissing 40005 "dm-worker" Internal Medium NeedsPerson,
        "`source-id` in a source file is missing or invalid.",
        "Set `source-id` to at most 32 characters, without control characters.";
    SourceConfigIdTooLong 40006 "dm-worker" Internal Medium NeedsPerson,
        "`source-id` in a source file is longer than 32 characters.",
        "Shorten `source-id`.";
    RelayNameInvalid 40007 "dm-worker" Internal Medium NeedsPerson,
        "`relay-binlog-name` is not the name of a binlog file.",
        "Specify a file name such as `mysql-bin.000001`.";
    WorkerStage 40050 "dm-worker" Internal High NeedsPerson,
        "The operation is not possible in the current state of the task.",
        "Check the state of the task with `dmctl query-status`.";
    SubtaskNotFound 40054 "dm-worker" Internal High NeedsPerson,
        "The source is not part of the task, or its worker is not running the task.",
        "Check the names of the task and the source.";
    WorkerAddrInvalid 40069 "dm-worker" Internal High NeedsPerson,
        "An address in the configuration of dm-worker is missing, or the masters cannot reach it.",
        "Set `worker-addr` to `host:port`. If the masters cannot reach that host, also set `advertise-addr`.";
    WorkerJoin 40077 "dm-worker" Internal High Retryable,
        "`join` of dm-worker is missing or is not a list of addresses.",
        "Set `join` to the addresses (`master-addr`) of the masters.";
    RouteAmbiguous 40080 "dm-worker" Internal High NeedsPerson,
        "Several routes match a table.",
        "Narrow the route patterns so that only one route matches the table.";
    ValidatorNotFound 43006 "validator" Internal Medium NeedsPerson,
        "Validation has not been started for the task.",
        "Run `dmctl validation start`.";
    WorkerNameTaken 46003 "scheduler" Internal Medium NeedsPerson,
        "Another worker has this name.",
        "Choose another `name`, or stop the worker that uses this one.";
    WorkerUnknown 46004 "scheduler" Internal Medium NeedsPerson,
        "The worker does not exist.",
        "Check the name with `dmctl list-member --worker`.";
    WorkerOnline 46005 "scheduler" Internal Medium NeedsPerson,
        "The worker is still online.",
        "Stop the worker first.";
    SourceExists 46007 "scheduler" Internal Medium NeedsPerson,
        "A source with this ID already exists.",
        "Choose another `source-id`, or update the existing source with `dmctl operate-source update FILE`.";
    SourceNotFound 46008 "scheduler" Internal Medium NeedsPerson,
        "The source does not exist.",
        "Check the ID with `dmctl operate-source show`, or create the source with `dmctl operate-source create FILE`.";
    SourcesUnbound 46009 "dm-master" Internal Medium Retryable,
        "Some sources are not bound to a worker.",
        "Start more workers, or restart the workers that are offline.";
    SourceHasTasks 46010 "dm-master" Internal Medium NeedsPerson,
        "Tasks still use the source.",
        "Stop these tasks first, with `dmctl stop-task`.";
    SubtaskExists 46014 "scheduler" Internal Medium NeedsPerson,
        "The task already exists for these sources.",
        "Run `dmctl stop-task` first, or choose another task name.";
    SubtasksNotFound 46016 "dm-master" Internal Medium NeedsPerson,
        "The task does not exist for these sources.",
        "Check the task and source names with `dmctl query-status`.";
    TaskNotFound 46018 "scheduler" Internal Medium NeedsPerson,
        "The task does not exist.",
        "Check the name with `dmctl query-status`.";
    CtlConnect 48001 "dmctl" Internal High Retryable,
        "dmctl could not reach any master.",
        "Please check your network connection.";
    CtlTls 48002 "dmctl" Internal Medium NeedsPerson,
        "dmctl cannot use its TLS files or its join token.",
        "Check the files passed to `--ssl-ca`, `--ssl-cert` and `--ssl-key`, and the join token file if you use one.";
    Fenced 51001 "fence" Downstream High Fatal,
        "Another worker has taken over this source, so the target rejects this worker's writes.",
        "No action is needed: the other worker continues the task. `dmctl list-member --worker` shows which worker has the source.";
    ForeignCluster 51002 "fence" Downstream High NeedsPerson,
        "The task's checkpoint tables on the target belong to another cluster.",
        "To continue the task in this cluster, run `dmctl resume-task`; this stops the other cluster's task. Otherwise run `dmctl stop-task`, or choose another `meta-schema`.";
    MetaMissingAtTarget 51003 "fence" Downstream High NeedsPerson,
        "The task's checkpoint tables, or rows in them, are missing on the target.",
        "Restore the checkpoint tables from a backup that is consistent with the target's data, or reload the tables: run `dmctl stop-task`, empty the copied tables on the target{truncate-statements}, then run `dmctl start-task --remove-meta`.";
    PacketRefused 51004 "fence" Downstream Medium Retryable,
        "The target rejected a write because the task's checkpoint had changed.",
        "No action is needed: the task reconnects and resumes from its checkpoint.";
    FenceUnsupported 51005 "fence" Downstream High NeedsPerson,
        "The target cannot prevent two workers from writing concurrently: it continues a multi-statement request after an error, or does not show a previous worker's running DDL.",
        "Connect to the target directly, not through a proxy that splits statements.";
    RowMissed 51006 "sync-unit" Downstream High NeedsPerson,
        "An UPDATE or DELETE did not match exactly one row on the target.",
        "Correct the row on the target, then run `dmctl resume-task`. During replication, you can instead run `dmctl binlog skip` and then `dmctl diff --repair`.";
    LoadNotRestartable 51007 "load-unit" Downstream High NeedsPerson,
        "An interrupted load cannot resume, because the rows that it wrote cannot be distinguished from other rows.",
        "Reload the tables: run `dmctl stop-task`, empty the copied tables on the target{truncate-statements}, then run `dmctl start-task --remove-meta`. If you do not empty the tables, existing rows are overwritten, and rows that were deleted on the source remain on the target.";
    SourceIdentityChanged 51008 "sync-unit" Upstream High NeedsPerson,
        "The source's address points to a different server, or the server's binlog was reset.",
        "Check the address in the source file. If this is the correct server, reload the tables: run `dmctl stop-task`, empty the copied tables on the target{truncate-statements}, then run `dmctl start-task --remove-meta`.";
    SourceLacksTransactions 51009 "sync-unit" Upstream High NeedsPerson,
        "The source lacks transactions that were already applied, or has purged transactions that the task still needs.",
        "Point the source to the server that the task was replicating from, or reload the tables: run `dmctl stop-task`, empty the copied tables on the target{truncate-statements}, then run `dmctl start-task --remove-meta`. If you do not empty the tables, existing rows are overwritten, and rows that were deleted on the source remain on the target.";
    NotSupportedYet 51010 "config" Internal Medium NeedsPerson,
        "A setting is not supported, and ignoring it would change what is replicated.",
        "Remove the setting.";
    DdlUndecided 51011 "sync-unit" Downstream High NeedsPerson,
        "It is not known whether a DDL statement was executed on the target before a crash.",
        "Inspect the table on the target, then apply or undo the statement manually.";
    ValueTruncated 51013 "sync-unit" Downstream High NeedsPerson,
        "A source value does not fit into its column on the target.",
        "Widen the target column to match the source column, then run `dmctl resume-task`.";
    BinlogCorrupt 51014 "sync-unit" Upstream High NeedsPerson,
        "A binlog event is corrupt or has an unknown format.",
        "Inspect the source's binlog with mysqlbinlog, then run `dmctl resume-task` to read the event again.";
    OutcomeUnknown 51015 "dm-master" Internal High Retryable,
        "It is not known whether the cluster accepted a change.",
        "Retry the command. This is safe even if the change was accepted.";
    GtidStrictModeOff 51018 "task-check" Upstream High NeedsPerson,
        "`gtid_strict_mode` of a MariaDB source is off, and the task uses GTIDs.",
        "Set `gtid_strict_mode=ON` on the source, or `enable-gtid: false` in the source file.";
    EventUnsupported 51019 "sync-unit" Upstream High NeedsPerson,
        "The binlog has an event that cannot be replicated.",
        "Run `dmctl binlog skip`, then `dmctl diff --repair` to write the skipped rows. If the event changes a table's definition, alter the table on the target first.";
    Internal 51020 "functional" Internal High Fatal,
        "An internal check failed, and continuing could corrupt data.",
        "Report this as a bug, with the logs of the masters and workers.";
    WorkerNameInDoubt 51021 "dm-master" Internal Medium Retryable,
        "A newly elected leader does not know yet whether another worker with this name is still running.",
        "No action is needed: the worker retries its registration automatically.";
    AssignmentTooLarge 51022 "dm-master" Internal High NeedsPerson,
        "The task configurations assigned to one worker exceed the message size limit.",
        "Start more workers, or stop some tasks. A task's rules count towards the limit once for each of its sources.";
    ReplayNotPossible 51023 "sync-unit" Downstream High NeedsPerson,
        "A change may already have been applied and is not safe to apply twice.",
        "Run `stop-task` in this cluster. Resume the task in DM and stop it there with `stop-task` while it is running, so that DM writes an exact checkpoint. Then run `start-task` here again. Alternatively, exclude the table with `block-allow-list`, or reload it.";
    DmCheckpointUnusable 51024 "checkpoint" Downstream High NeedsPerson,
        "The target has a checkpoint written by DM from which the task cannot resume.",
        "Use the same `source-id` as in DM, or let DM finish its load. To start without the checkpoint, run `dmctl start-task --remove-meta`.";
    StartTimeInvalid 51025 "config" Internal Medium NeedsPerson,
        "`--start-time` is not a valid time, or the task mode does not allow it.",
        "Specify a time such as `2026-11-25 16:45:00`. Append `Z` or an offset such as `+02:00` unless the time is in the source's time zone.";
    SpoolFull 51030 "sync-unit" Internal High NeedsPerson,
        "The worker does not have enough disk space to buffer a large transaction.",
        "Free disk space under the worker's `data-dir`, or raise its `spool-limit-mb`, then run `dmctl resume-task`.";
    XaUndecided 51031 "sync-unit" Upstream High NeedsPerson,
        "An XA transaction cannot be buffered until its commit or rollback, or was prepared before the task's start position.",
        "Commit or roll back prepared XA transactions on the source (`XA RECOVER` lists them), then run `dmctl resume-task`.";
    FilterStops 51033 "sync-unit" Upstream High NeedsPerson,
        "An event matches a filter with the action `Error`, or a filter covers only part of a statement.",
        "Change the filter in the task file and restart the task, or run `dmctl binlog skip`.";
    ExpressionUndecided 51034 "sync-unit" Upstream High NeedsPerson,
        "An expression filter cannot be evaluated for a row exactly as the source would evaluate it.",
        "Change the expression in the task file so that it compares numbers or binary strings.";
    TargetFull 51035 "sync-unit" Downstream High NeedsPerson,
        "The target is out of disk space, or a change exceeds its `max_allowed_packet`.",
        "Free disk space on the target, or set its `max_allowed_packet` to 1G, then run `dmctl resume-task`.";
    ExtractColumn 51038 "sync-unit" Downstream High NeedsPerson,
        "A column that a route fills (`extract-table`, `extract-schema`, `extract-source`) is missing on the target, cannot hold its value, or exists on the source as well.",
        "Add the column to the target table only, with a type that can hold the value, then run `dmctl resume-task`.";
    ExtractTarget 51039 "sync-unit" Downstream High NeedsPerson,
        "The target table of a route with `extract-table`, `extract-schema` or `extract-source` does not exist. It is not created automatically, because you have to choose its keys.",
        "Create the table on the target with these columns, usually in its primary key, then run `dmctl resume-task`.";
    ExtractRename 51040 "sync-unit" Upstream High NeedsPerson,
        "A table was renamed, which changes the values that a route extracts from its name.",
        "Update the extracted column in this table's rows on the target, then skip the statement with `dmctl binlog skip`.";
    TablesAdded 51041 "task-check" Internal High NeedsPerson,
        "The changed rules of an existing task include tables that were never loaded.",
        "Start the task with its previous rules, and migrate the added tables in a separate task.";
    GtidOutOfOrder 51042 "sync-unit" Upstream High NeedsPerson,
        "A MariaDB source logged a GTID out of order, which `gtid_strict_mode=ON` would have rejected. The task cannot continue by binlog position, because later transactions may already be applied.",
        "Run `dmctl stop-task`. Set `enable-gtid: false` in the source file and run `dmctl operate-source update FILE`. In the task file, set `task-mode: incremental` and set `meta` to this position. Then run `dmctl start-task --remove-meta`.";
    SecretKeyMissing 51050 "dm-master" Internal High NeedsPerson,
        "A configuration cannot be encrypted or decrypted, because the masters have no secret key or the wrong one.",
        "Set `secret-key-path` to the cluster's key file on every master, then restart the masters.";
    SealedByLaterVersion 51051 "dm-master" Internal High NeedsPerson,
        "A stored configuration was encrypted in a format that requires a newer dm-master.",
        "Upgrade this dm-master to the version of the other masters.";
    JoinTokenInvalid 51053 "config" Internal Medium NeedsPerson,
        "`join-token-path` is not set, or its file cannot be read or does not contain a valid token.",
        "Set `join-token-path` to the cluster's token file on every master and worker. To generate a token, run `openssl rand -hex 32`.";
    JoinTokenRefused 51054 "functional" Internal Medium NeedsPerson,
        "A client or server has no join token, or the wrong one.",
        "Set `join-token-path` to the same token for every master, every worker and dmctl. Over HTTP, send the token as `Authorization: Bearer TOKEN`.";
    CallerNotLetIn 51055 "functional" Internal Medium NeedsPerson,
        "A client connected without TLS, or with a certificate that is not allowed.",
        "Connect with TLS and a certificate whose common name is listed in `cert-allowed-cn` or `[roles]`.";
    RoleTooLow 51056 "functional" Internal Medium NeedsPerson,
        "The caller's role does not allow the command.",
        "Use a certificate that has the required role, or assign that role to your common name in `[roles]` on every dm-master.";
    MasterOffline 51057 "dm-master" Internal Medium Retryable,
        "A master does not respond.",
        "Check with `dmctl list-member --master` whether the master is alive.";
    WorkerOfOtherCluster 51059 "dm-master" Internal Medium Retryable,
        "A worker tried to register with a master of a different cluster.",
        "Set the worker's `join` to the masters of its own cluster. To move the worker to another cluster, empty its `data-dir`.";
    WorkerOffline 51060 "scheduler" Internal Medium NeedsPerson,
        "The worker is offline.",
        "Choose a worker that `dmctl list-member --worker` shows as free or bound.";
    RelayWrite 51061 "relay-unit" Internal High Retryable,
        "The relay log cannot be written or read on the worker's disk.",
        "Check the worker's disk. The worker retries automatically, and tasks read directly from the source in the meantime.";
    RelayAbsent 51062 "relay-unit" Internal Medium NeedsPerson,
        "The source has no relay log, or the relay log does not contain the file.",
        "Check `relayStatus` in `dmctl query-status`. To start a relay log, run `dmctl start-relay -s SOURCE`.";
    DocumentExists 51070 "dm-master" Internal Medium NeedsPerson,
        "A template with this name already exists.",
        "Choose another name, or update the existing template.";
    DocumentNotFound 51071 "dm-master" Internal Medium NeedsPerson,
        "The template does not exist.",
        "Check the name of the template.";
    ShardLockNotFound 51072 "dm-master" Internal Medium NeedsPerson,
        "No shard DDL lock has this ID, or the shard is not waiting at the lock.",
        "List the locks with `dmctl shard-ddl-lock`. A lock is released automatically when all shards have applied the same DDL statement.";
    ShardOperator 51073 "sync-unit" Internal Low Retryable,
        "A skip, replace or inject operation was requested for a DDL statement that was waiting for other shards.",
        "No action is needed: the task resumes automatically.";
    ValidationRuns 51080 "validator" Internal Medium NeedsPerson,
        "The mode or start time cannot be changed while validation is running.",
        "Run `dmctl validation stop` first.";
    ValidationWaits 51081 "validator" Internal Low Retryable,
        "Validation is unavailable until the task is replicating the binlog.",
        "Check the state of the task with `dmctl query-status`.";
    RowErrorUnknown 51082 "validator" Internal Medium NeedsPerson,
        "No validation error has this ID.",
        "Use an ID from the output of `dmctl validation show-error`.";
    LaterFormat 51090 "checkpoint" Internal High NeedsPerson,
        "A checkpoint, relay log or dump was written by a newer version of dm-worker. It is left unchanged.",
        "Upgrade this worker, or move the source to an upgraded worker with `dmctl transfer-source SOURCE WORKER`.";
    WorkerTooOld 51091 "scheduler" Internal Medium NeedsPerson,
        "The worker's version does not support the checkpoint format of one of the source's tasks.",
        "Upgrade that worker, or use a worker that is already upgraded. To downgrade instead, reload the tables: run `dmctl stop-task`, empty the copied tables on the target{truncate-statements}, then run `dmctl start-task --remove-meta`.";
    ReplicationLoop 51100 "task-check" Internal High NeedsPerson,
        "The task would read its own writes, or writes that came from its target.",
        "Route the tables to another database or server, or stop the task that replicates in the opposite direction.";
    DdlContext 51101 "sync-unit" Downstream High NeedsPerson,
        "A DDL statement was not executed, because its result on the target would differ from its result on the source.",
        "Use binlog replace to run a statement that produces the source's result on the target.";
    TargetAutomation 51102 "task-check" Downstream High NeedsPerson,
        "A trigger or an enabled event on the target would change migrated rows.",
        "Drop the trigger or disable the event on the target, and create or enable it after the migration.";
    CascadeNotReplicated 51103 "task-check" Upstream High NeedsPerson,
        "A foreign key cascade on the source is not in the binlog, and the target would not perform it.",
        "Migrate the parent table together with the child table.";
    CatalogNotVisible 51104 "task-check" Internal High NeedsPerson,
        "The account lacks a privilege to list all objects, so a check could miss some of them.",
        "Grant the missing privilege to the account.";
    ReplicaUpdatesNotLogged 51105 "task-check" Upstream High NeedsPerson,
        "The source is a replica that does not write replicated changes to its binlog.",
        "Restart the source with `log_slave_updates=ON`, or use its primary as the source.";
    DefinitionRejected 51106 "task-check" Downstream High NeedsPerson,
        "The target rejects the definition of a table.",
        "Create the table on the target with a definition that the target supports.";
    ValueNotRepresentable 51107 "sync-unit" Internal High NeedsPerson,
        "A value or a definition cannot be read or written without changing it.",
        "Change the reported column, or exclude its table from the task.";
    TargetLocked 51108 "sync-unit" Downstream Medium Retryable,
        "The task is waiting for a lock that another session holds on the target.",
        "The task continues automatically when the lock is released.";
    DiffFailed 51110 "validator" Internal Medium NeedsPerson,
        "The diff could not be completed. Replication is not affected.",
        "Fix the reported cause, then run `dmctl diff` again.";
    DiffRejected 51111 "validator" Internal Low NeedsPerson,
        "The diff cannot be started or shown as requested.",
        "Correct the request as the message describes. A task has one diff at a time: the flag `--status` shows it, and `--stop` stops it.";
    TablesDiffer 51112 "validator" Downstream High NeedsPerson,
        "A diff or the background verification has found differences between the source and the target.",
        "If a table's definition differs, alter the table on the target. If rows differ, run `dmctl diff --repair`.";
    VerificationNeeded 51113 "validator" Downstream Medium NeedsPerson,
        "Tables may differ after a skipped transaction, a missed row, converted values, changed rules, a failover or a restart.",
        "Run `dmctl diff` to compare the rows, or `dmctl diff --repair` to also make them equal.";
    ObjectNotMigrated 51120 "sync-unit" Downstream Medium NeedsPerson,
        "A view, stored program or account could not be migrated exactly. Replication is not affected.",
        "Fix the reported cause, or create the object on the target yourself. `dmctl cutover --dry-run` lists all such objects.";
    CutoverRejected 51121 "cutover" Internal Medium NeedsPerson,
        "The cutover command is invalid, or is not possible in the current stage. Nothing was changed.",
        "Check the stage with `dmctl cutover --status`.";
    CutoverBlocked 51122 "cutover" Internal Medium NeedsPerson,
        "The checklist has a blocker, so writes were not stopped.",
        "Fix the blockers that `dmctl cutover --dry-run` lists.";
    CutoverFailed 51123 "cutover" Internal High NeedsPerson,
        "A step of the cutover failed. Before the point of no return the switch is undone; after it, the step is retried.",
        "Fix the reported cause. `dmctl cutover --status` shows which side accepts writes.";
    TaskSwitched 51124 "cutover" Internal High NeedsPerson,
        "The task is being switched or has been switched. Running it again could overwrite the application's new data.",
        "`dmctl cutover --status` shows which side accepts writes, and the commands that are possible.";
    ForeignWrite 51125 "cutover" Internal High NeedsPerson,
        "After a switch, the idle side received a write that the side in charge does not have.",
        "Find and stop the client. Read the reported position with mysqlbinlog, and repeat the change on the side in charge if it is needed.";
    CutoverHookFailed 51126 "cutover" Internal High NeedsPerson,
        "The worker's `cutover-hook` is missing, has failed or has timed out.",
        "Fix the program on the reported worker. The worker's log has its output.";
    MigrateArguments 51130 "dmctl" Internal Medium NeedsPerson,
        "A URL, a flag or an option file of `dmctl migrate` is invalid, or contradicts the migration that has already started.",
        "Correct the command. `dmctl migrate --help` has examples.";
    PrivateCluster 51131 "dmctl" Internal High NeedsPerson,
        "The private master or worker of `dmctl migrate` cannot start, or has exited.",
        "Fix the reported cause, then run the same command again to resume.";
    MigrationStopped 51132 "dmctl" Internal High NeedsPerson,
        "`dmctl migrate` cannot continue, because a check or the task has failed.",
        "Fix the reported cause, then run the same command again.";
    ShardColumnRecreated 51140 "sync-unit" Internal Medium NeedsPerson,
        "A shard has dropped a column and added it again, and other shards of the merged table have not.",
        "Alter the remaining shards, which `dmctl shard-ddl-lock` lists.";
    ShardColumnsDiffer 51141 "dm-master" Upstream High NeedsPerson,
        "The load would create a merged table from a shard whose columns cannot hold the rows of another shard.",
        "Give the shards the same columns, or create the target table with columns that accept the rows of all shards.";
    ReplicatingByPosition 51145 "sync-unit" Upstream Low NeedsPerson,
        "A MariaDB source logged a GTID out of order. The task continues by binlog position, so it cannot follow a failover of the source.",
        "Keep the source's address on the same server while the task runs.";
    SourceLacksEarlierGtids 51146 "sync-unit" Upstream Medium NeedsPerson,
        "The source lacks GTIDs from before the start of the task. Replication continues.",
        "Run `dmctl diff` to check that the source has the rows of these transactions.";
    LoadPositionInexact 51147 "load-unit" Internal Medium NeedsPerson,
        "The loaded rows are from several binlog positions, so a new incremental task would apply some changes twice.",
        "To replicate from this load, run `dmctl stop-task`, set `task-mode: all` in the same task file, and start the task again.";
    BinlogGap 51148 "sync-unit" Upstream High Retryable,
        "Events are missing from the binlog stream, and nothing explains their absence.",
        "The task reads that part of the binlog again, and stops if the gap remains. Inspect the position with mysqlbinlog. If a proxy or a managed service omits events that change no rows, add `binlog_continuity` to `ignore-checking-items`.";
    SourceHasLocalWrite 51149 "sync-unit" Upstream High NeedsPerson,
        "The new source server has a transaction of its own that is older than the task's checkpoint. Applying it could overwrite newer rows.",
        "Run `dmctl binlog skip`, and then `dmctl diff --repair`, which writes the rows as the source has them now. To apply all such transactions instead, add `source_history` to `ignore-checking-items`.";
    ServerMoved 51150 "database" Internal Medium Retryable,
        "The address of a source or a target leads to another server than before, as it does after a failover.",
        "No action is needed. The task reconnects, and checks that it can continue on that server.";
    ServerNotPrimary 51151 "database" Internal High NeedsPerson,
        "A source or a target is not the primary to which applications write.",
        "Make the configured address lead to the primary.";
    ReloadRejected 51160 "load-unit" Internal High NeedsPerson,
        "`dmctl reload` has not changed anything, because it cannot safely copy a table again.",
        "To make the rows equal without emptying the table, run `dmctl diff --repair`.";
    HealingFailed 51161 "sync-unit" Downstream High NeedsPerson,
        "A table still differs from its source after the task has tried twice to heal it.",
        "Run `dmctl diff` to see the differences. After `resume-task`, replication continues, but the task is not `synced` until a diff finds the table's rows equal.";
    NoProgress 51162 "dm-worker" Internal Medium NeedsPerson,
        "A running task has made no progress for 30 s, or keeps copying a table again.",
        "The task continues by itself when the cause ends. Keep the source's binlog until then.";
    DdlDestroysRows 51163 "sync-unit" Downstream High NeedsPerson,
        "A replicated statement would destroy rows or values that only the target has. It has not been executed.",
        "To keep the target's rows, run `dmctl binlog skip`. To execute the statement, use binlog replace to replace it with itself.";
    UncountedRebuild 51164 "sync-unit" Downstream Medium NeedsPerson,
        "Healing has copied a table again without being able to check that the target had only the source's rows.",
        "If only the task writes to the target table, run `dmctl diff --acknowledge`. Otherwise restore the other client's rows first.";
    HistoryLost 51170 "dm-master" Internal High NeedsPerson,
        "The masters lack a change that a worker has seen, because a master's disk was restored from an earlier copy. Running tasks continue, but the cluster accepts no changes.",
        "If a master still has the lost changes, stop all masters and run `dm-master recover` on its data directory. To continue without those changes, run `dmctl cluster accept-history`.";
    StateMismatch 51171 "dm-master" Internal High NeedsPerson,
        "Masters have different states. The minority keeps its state and does not lead.",
        "Save each master's state with `dmctl snapshot save --local FILE`, and inspect the files with `dm-master recover`. If the majority is right, remove the other masters with `dmctl offline-member --master --name NAME`, wipe their data directories and start them with --join. Otherwise, recover the cluster from the minority's file.";
    ClusterRetired 51172 "dm-master" Internal High NeedsPerson,
        "A recovered cluster has replaced the cluster of this master.",
        "Use the addresses of the new cluster. Stop the masters of this one, wipe their data directories, and start them with --join.";
    SeveralClusters 51173 "dm-master" Internal High NeedsPerson,
        "A list of masters contains the addresses of different clusters.",
        "List the masters of one cluster only. If a recovered cluster has replaced the other, run `dmctl cluster retire ID` on the replaced one.";
    MemberNotReady 51174 "dm-master" Internal Medium NeedsPerson,
        "A master or a worker is offline, or cannot do its work yet.",
        "Run `dmctl doctor` for the cause.";
    ClusterFiles 51175 "dmctl" Internal Medium NeedsPerson,
        "`dmctl cluster` cannot create or change the files of a cluster.",
        "Correct the names, or set --dir. `dmctl cluster --help` has examples.";
    ProfileInvalid 51176 "dmctl" Internal Medium NeedsPerson,
        "The profile cannot be read, or is invalid.",
        "Correct the file that --profile or DM_PROFILE names.";
    WorkerLacksTarget 51182 "dm-master" Downstream Medium NeedsPerson,
        "A source was not moved, because the chosen worker cannot use a target that the current worker uses.",
        "Allow the worker's host in the firewall and in the database account, then run `dmctl doctor`.";
    SubtaskUnconfirmed 51186 "dm-master" Internal High NeedsPerson,
        "The masters were restored, and no worker has confirmed that a subtask was still running with the same configuration. The subtask is paused.",
        "If the task should not run on this source, stop it there. Otherwise check its configuration, and run `resume-task`. It then applies all that the source has logged since the checkpoint, including DROP statements.";
    CutoverUnconfirmed 51187 "dm-master" Internal High NeedsPerson,
        "The masters were restored, and the marks on the servers do not confirm their record of a task's cutover. The cutover changes no server.",
        "`dmctl cutover --status` prints the marks and a manual procedure.";
    KeyRevoked 51200 "functional" Internal Medium NeedsPerson,
        "A client connected with a certificate whose key is revoked.",
        "Ask an administrator for a certificate with a new key.";
    RevocationRefused 51201 "dm-master" Internal Medium NeedsPerson,
        "A key was not revoked, because the cluster still needs it, or because it belongs to another cluster.",
        "Check who uses the key with `dmctl cluster list-access`.";
    RemovalPending 51202 "dmctl" Internal High NeedsPerson,
        "A user or a host is removed from the directory, but the cluster has not revoked its key yet.",
        "When the cluster has a leader again, run `dmctl cluster finish-removals`.";
    CaChangeOutOfOrder 51210 "dmctl" Internal Medium NeedsPerson,
        "A step of a change of the CA was refused, because the step before it is not complete in the directory or on a host.",
        "Run the steps `trust`, `reissue` and `finish` in this order, and install the files on all hosts after each.";
    CertificateNotTrusted 51211 "dmctl" Internal Medium NeedsPerson,
        "No certificate was issued, because a host or a user does not trust the directory's CA.",
        "To change to this CA, run `dmctl cluster change-ca trust`. Otherwise restore ca.pem and ca.key from your backup.";
    RequestTooLarge 51220 "dm-master" Internal Medium NeedsPerson,
        "A request exceeds a limit on its size, its items or its nesting. Nothing was changed.",
        "Split the request, or shorten the file or the statements that it contains.";
    RequestBudgetExhausted 51221 "dm-master" Internal Medium Retryable,
        "Other requests hold the memory that a request needs. Nothing was changed.",
        "Repeat the request, and send large requests one at a time.";
    RequestIncomplete 51222 "dm-master" Internal Medium Retryable,
        "The body of a request ended early, or did not arrive in time. Nothing was changed.",
        "Check the network, and repeat the request.";
    PasswordChangeInvalid 51230 "dm-master" Internal Medium NeedsPerson,
        "`change-password` lacks a new password or TLS file, or does not name exactly one stored account.",
        "Correct the command. `dmctl change-password --help` has examples.";
    NewLoginFailed 51231 "dm-master" Internal Medium NeedsPerson,
        "A worker cannot log in with the new password or TLS files, so they were not stored.",
        "Check the new settings, and that the server has them already. The flag --skip-check of `change-password` stores them without a login.";
    PasswordChangeTooEarly 51232 "dm-master" Internal Medium Retryable,
        "A password cannot change while a switch can still be undone, or while the workers confirm a restored task.",
        "Wait until the switch has completed or is undone, or until a worker has confirmed the task. Then run the same command again.";
    PasswordChangeUnsupported 51233 "dm-master" Internal Medium NeedsPerson,
        "A master, or the worker of an affected source, runs a version without `change-password`.",
        "Upgrade all masters, then run the command again. Until then, use `dmctl operate-source update FILE` for a source, and stop and start a task that is not switched.";
    LoginsRefused 51240 "dm-worker" Internal High NeedsPerson,
        "A server refuses new logins of a running task. Its open connections still work, but the task stops when it needs a new one.",
        "If the password has changed, store the new one with the change-password command of dmctl. Otherwise repair the account, then run `dmctl doctor`.";
    CleartextUnprotected 51241 "config" Internal Medium NeedsPerson,
        "The password would be sent in cleartext to a server whose identity is not verified.",
        "Set `ssl-ca`, preferably with `ssl-mode` VERIFY_IDENTITY, or connect through a Unix socket. Otherwise remove `enable-cleartext-plugin`.";
    CredentialMissing 51250 "dm-master" Internal High NeedsPerson,
        "No suitable worker has all the credentials that a source and its tasks name, with the same host, port and user.",
        "Define the credential under `[credentials.NAME]` in the configuration of the workers, and restart them. Workers of 0.4.0 and earlier must be upgraded first.";
    CredentialInvalid 51251 "config" Internal Medium NeedsPerson,
        "A credential in a worker's configuration is invalid, or a source or task file names one together with a password or TLS settings.",
        "Correct the reported key.";
    TransformInvalid 51260 "config" Internal Medium NeedsPerson,
        "A rule that changes the schema or selects rows is invalid, or cannot be combined with another setting of the task.",
        "Correct the reported rule.";
    TransformChanged 51261 "dm-worker" Downstream High NeedsPerson,
        "The rules that change the schema or select rows differ from those with which the target's tables were copied.",
        "Start the task with the stored rules, which the message shows.";
    TransformRefused 51262 "dm-worker" Internal High NeedsPerson,
        "A rule cannot be applied exactly to a table of the source.",
        "Correct or remove the reported rule.";
    TransformDdl 51263 "sync-unit" Upstream High NeedsPerson,
        "A DDL statement changes a table or a column so that the task's rules no longer apply to it.",
        "Copy the table again with rules for its new definition.";
    SuspectLatin1 51264 "dm-worker" Upstream High NeedsPerson,
        "A value in a latin1 column looks like UTF-8, which a conversion would garble.",
        "Choose whether the column's values are converted or taken as UTF-8, then start the task again.";
    ConvertedKeysCollide 51265 "dm-worker" Downstream High NeedsPerson,
        "Two rows of the source have the same key under the target's collation.",
        "Change one of the rows on the source, or choose a collation that distinguishes them.";
    ConditionUndecided 51266 "sync-unit" Internal High NeedsPerson,
        "The condition that selects a table's rows cannot be evaluated for a row change.",
        "Correct the reported cause, then run `resume-task`.";
    TargetBinlogNeeded 51270 "dm-worker" Downstream High NeedsPerson,
        "The copy cannot bypass the target's binlog: other servers depend on that binlog, or the account lacks a privilege.",
        "Continue without `no-target-binlog`. A replica that was connected during such a copy lacks rows, and must be created again from a new backup.";
    UnloggedRowsMissing 51271 "dm-worker" Downstream High NeedsPerson,
        "The target has failed over after a copy that bypassed its binlog, so the new server may lack those rows.",
        "Run `dmctl diff --repair`.";
}
