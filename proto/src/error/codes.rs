//! The table of error codes. Errors that DM also has keep DM's numbers; raft-dm's own start at 51000.
//!
//! Each entry has the name, number, class, scope, level and retry verdict, then the meaning and the
//! workaround. Workarounds that start with "Please" are DM's exact text, which scripts may match.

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
        "Please check address, user and password, and that the server runs and can be reached.";
    DatabaseBadConnection 10002 "database" NotSet High Retryable,
        "A connection to a database was closed before it was used.",
        "Please check the network if this happens often; the task tries again by itself.";
    DatabaseInvalidConnection 10003 "database" NotSet High Retryable,
        "A connection to a database broke while a statement ran, so that its effect is not known.",
        "Please check the network if this happens often; the task tries again by itself, and reads at the target what was done.";
    DatabaseQuery 10005 "database" NotSet High Retryable,
        "A query failed.",
        "Please look at the cause, which is the answer of the database server.";
    DatabaseExecute 10006 "database" NotSet High NeedsPerson,
        "A statement failed at the target.",
        "Please correct the data or the schema at the target as the cause says, then execute `resume-task`.";
    GtidUnparseable 11009 "functional" Internal High NeedsPerson,
        "A GTID set can't be read.",
        "Please check `binlog-gtid` in the task file, and `relay-binlog-gtid` in the source file.";
    FlavorInvalid 11010 "functional" Internal Medium NeedsPerson,
        "`flavor` of a source is neither `mysql` nor `mariadb`.",
        "Please correct it, or remove it: the server is asked then.";
    PositionBeyondEnd 11106 "functional" Internal High NeedsPerson,
        "The source does not have this position in its binlog.",
        "Please check `binlog-name` and `binlog-pos` in the task file; `SHOW BINARY LOGS` at the source lists its files and their sizes.";
    TlsInvalid 11112 "functional" Internal Medium NeedsPerson,
        "Certificates or keys for TLS can't be used.",
        "Please check the files of `ssl-ca`, `ssl-cert` and `ssl-key`.";
    MasterStatusEmpty 11125 "functional" Upstream Medium NeedsPerson,
        "The source writes no binlog, or does not show its position.",
        "Please switch the binlog on at the source (`log_bin`), and grant REPLICATION CLIENT to its account (MariaDB: BINLOG MONITOR).";
    RowImageIncomplete 11126 "binlog-op" Upstream High NeedsPerson,
        "A row in the binlog lacks columns that are needed.",
        "Please set `binlog_row_image=FULL` at the source, for sessions that run already as well.";
    IgnoreItemUnknown 20001 "config" Internal Medium NeedsPerson,
        "`ignore-checking-items` of a task has a name that is no pre-check.",
        "Please use names that the message lists, or `all`.";
    ConfigYaml 20003 "config" Internal Medium NeedsPerson,
        "A task or source file is not correct YAML, or has an unknown key or a value of the wrong type.",
        "Please correct the line or key that the message names.";
    SourceIdMissing 20005 "config" Internal Medium NeedsPerson,
        "An entry of `mysql-instances` has no `source-id`.",
        "Please set `source-id` in every entry.";
    SourceIdTooLong 20006 "config" Internal Medium NeedsPerson,
        "A `source-id` is longer than 32 characters.",
        "Please shorten `source-id`.";
    OnlineSchemeUnknown 20007 "config" Internal Medium NeedsPerson,
        "`online-ddl-scheme` of a task is neither `gh-ost` nor `pt`.",
        "Please remove it: `online-ddl: true`, the default, is for both tools.";
    TimezoneInvalid 20008 "config" Internal Medium NeedsPerson,
        "`timezone` of a task is not a time zone.",
        "Please remove it: it has no effect.";
    MetaIncomplete 20011 "config" Internal Medium NeedsPerson,
        "`meta` has neither `binlog-name` nor `binlog-gtid`.",
        "Please set one of them; or remove `meta`, and the task begins where the source's binlog ends.";
    InstancesMissing 20013 "config" Internal Medium NeedsPerson,
        "A task has no `mysql-instances`, and so no source.",
        "Please add an entry with a `source-id` to `mysql-instances`.";
    InstanceRepeated 20014 "config" Internal Medium NeedsPerson,
        "Two entries of `mysql-instances` have the same `source-id`.",
        "Please name each source once.";
    MydumperTwice 20015 "config" Internal Medium NeedsPerson,
        "An entry of `mysql-instances` has both `mydumper-config-name` and `mydumper`.",
        "Please remove one of the two.";
    LoaderTwice 20016 "config" Internal Medium NeedsPerson,
        "An entry of `mysql-instances` has both `loader-config-name` and `loader`.",
        "Please remove one of the two.";
    SyncerTwice 20017 "config" Internal Medium NeedsPerson,
        "An entry of `mysql-instances` has both `syncer-config-name` and `syncer`.",
        "Please remove one of the two.";
    TaskNameMissing 20019 "config" Internal Medium NeedsPerson,
        "A task has no name, or one that can't be used.",
        "Please set `name`.";
    TaskModeInvalid 20020 "config" Internal Medium NeedsPerson,
        "`task-mode` of a task is missing or unknown.",
        "Please set it to `all`, `full`, `incremental`, `dump`, `load` or `load&sync`.";
    TargetMissing 20021 "config" Internal Medium NeedsPerson,
        "A task has no `target-database`.",
        "Please set `target-database`.";
    MetaMissing 20022 "config" Internal Medium NeedsPerson,
        "A task has no position in the binlog at which it could begin.",
        "Please set `meta` in the task file, or give `start-task` a `--start-time`.";
    RouteUnknown 20023 "config" Internal Medium NeedsPerson,
        "`route-rules` names a route that `routes` does not define.",
        "Please define it in `routes`, or correct the name.";
    FilterUnknown 20024 "config" Internal Medium NeedsPerson,
        "`filter-rules` names a filter that `filters` does not define.",
        "Please define it in `filters`, or correct the name.";
    AllowListUnknown 20026 "config" Internal Medium NeedsPerson,
        "An entry of `mysql-instances` names a `block-allow-list` that the task does not define.",
        "Please define it in the task's `block-allow-list`, or correct the name.";
    MydumperUnknown 20027 "config" Internal Medium NeedsPerson,
        "`mydumper-config-name` names a block that `mydumpers` does not define.",
        "Please define it in `mydumpers`, or correct the name.";
    LoaderUnknown 20029 "config" Internal Medium NeedsPerson,
        "`loader-config-name` names a block that `loaders` does not define.",
        "Please define it in `loaders`, or correct the name.";
    SyncerUnknown 20030 "config" Internal Medium NeedsPerson,
        "`syncer-config-name` names a block that `syncers` does not define.",
        "Please define it in `syncers`, or correct the name.";
    TaskSourceUnknown 20031 "config" Internal Medium NeedsPerson,
        "A task names a source that the cluster does not have.",
        "Please create the source with `operate-source create FILE`, or correct its `source-id` in the task file.";
    RuleRepeated 20032 "config" Internal Medium NeedsPerson,
        "An entry of `mysql-instances` names a rule twice.",
        "Please name each rule once.";
    ShardModeInvalid 20033 "config" Internal Medium NeedsPerson,
        "`shard-mode` of a task is neither `pessimistic` nor `optimistic`.",
        "Please correct it, or remove it.";
    FilterInvalid 20037 "config" Internal Medium NeedsPerson,
        "A binlog event filter is not valid.",
        "Please correct the key of the filter that the message names.";
    RuleUnused 20038 "config" Internal High NeedsPerson,
        "A route or filter is defined, and no entry of `mysql-instances` uses it.",
        "Please name it in `route-rules`, `filter-rules` or `expression-filters` of an entry, or remove it.";
    ExpressionFilterKinds 20039 "config" Internal High NeedsPerson,
        "An expression filter has no expression, or expressions for more than one of insert, update and delete.",
        "Please write one filter for each kind of change.";
    ExpressionFilterUnknown 20040 "config" Internal High NeedsPerson,
        "`expression-filters` names a filter that `expression-filter` does not define.",
        "Please define it in `expression-filter`, or correct the name.";
    ExpressionFilterGrammar 20041 "config" Internal High NeedsPerson,
        "An expression of an expression filter can't be evaluated.",
        "Please use only columns of the table, literals and the operators and functions that the message names.";
    ExpressionFilterPlace 20042 "config" Internal High NeedsPerson,
        "An expression filter has no `schema` or no `table`.",
        "Please set both to names at the source; patterns are not possible.";
    BackoffInvalid 20043 "config" Internal Medium NeedsPerson,
        "`backoff-max` in the `checker` of a source is below one second.",
        "Please remove it: it has no effect.";
    AllowListInvalid 20044 "config" Internal Medium NeedsPerson,
        "A pattern of a `block-allow-list` is not valid.",
        "Please use `*` only at the end of a pattern, or write a regular expression that begins with `~`.";
    RouteInvalid 20045 "config" Internal High NeedsPerson,
        "A route is not valid.",
        "Please correct the key of the route that the message names.";
    ChunkSizeInvalid 20047 "config" Internal Medium NeedsPerson,
        "`chunk-filesize` is not a size.",
        "Please give a number of MiB or a size such as `64MiB`.";
    OnlineDdlRegexInvalid 20048 "config" Internal Medium NeedsPerson,
        "A rule of `shadow-table-rules` or `trash-table-rules` is not valid.",
        "Please give a regular expression with exactly one group, which matches the name of the changed table.";
    CollationModeInvalid 20052 "config" Internal Medium NeedsPerson,
        "`collation_compatible` of a task is unknown.",
        "Please use `loose`, or remove it.";
    ImportModeInvalid 20053 "config" Internal Medium NeedsPerson,
        "`import-mode` of a loader is unknown.",
        "Please use `logical`, or remove it.";
    OnDuplicateInvalid 20054 "config" Internal Medium NeedsPerson,
        "`on-duplicate-logical` of a loader is unknown.",
        "Please use `error` or `replace`.";
    ValidatorModeInvalid 20055 "config" Internal Medium NeedsPerson,
        "The mode of a validator is unknown.",
        "Please use `none`, `fast` or `full`.";
    ValidatorUnknown 20056 "config" Internal Medium NeedsPerson,
        "`validator-config-name` names a block that `validators` does not define.",
        "Please define it in `validators`, or correct the name.";
    StartTimeTooLate 20057 "config" Internal High NeedsPerson,
        "`--start-time` is later than all that is in the source's binlog.",
        "Please give an earlier time.";
    SafeModeDurationInvalid 20060 "config" Internal Medium NeedsPerson,
        "`safe-mode-duration` is not a duration.",
        "Please remove it: it has no effect.";
    SafeModeContradiction 20061 "config" Internal Medium NeedsPerson,
        "`safe-mode: true` and `safe-mode-duration: 0s` contradict each other.",
        "Please remove one of the two.";
    OnDuplicatePhysicalInvalid 20062 "config" Internal Medium NeedsPerson,
        "`on-duplicate-physical` of a loader is unknown.",
        "Please remove it: it has no effect.";
    ChecksumPhysicalInvalid 20063 "config" Internal Medium NeedsPerson,
        "`checksum-physical` of a loader is unknown.",
        "Please remove it: it has no effect.";
    ColumnMappingRemoved 20064 "config" Internal Medium NeedsPerson,
        "Column mappings are not supported.",
        "Please use `extract-table`, `extract-schema` or `extract-source` of a route to fill a column that says where a row is from.";
    AnalyzeInvalid 20065 "config" Internal Medium NeedsPerson,
        "`analyze` of a loader is unknown.",
        "Please remove it: it has no effect.";
    StrictOptimisticInvalid 20066 "config" Internal Medium NeedsPerson,
        "`strict-optimistic-shard-mode` is set without `shard-mode: optimistic`.",
        "Please set `shard-mode: optimistic`, or remove `strict-optimistic-shard-mode`.";
    SecretKeyInvalid 20067 "config" Internal Medium NeedsPerson,
        "The file of `secret-key-path` can't be read, or holds no key.",
        "Please give every master the file with the cluster's key, 64 hexadecimal digits. For a new cluster `openssl rand -hex 32` makes one.";
    ForeignKeyChecksConflict 20070 "config" Internal Medium NeedsPerson,
        "`foreign_key_checks` is on in the target's `session`, and a syncer has `compact` or `multiple-rows`.",
        "Please remove `compact` and `multiple-rows`: they have no other effect.";
    SessionVariable 20071 "config" Internal Medium NeedsPerson,
        "A variable in `session` of the task's `target-database` can't be set.",
        "Please remove the variable, or correct its value.";
    PositionTextInvalid 22003 "binlog-op" Internal High NeedsPerson,
        "A position in the binlog can't be read.",
        "Please write it as `mysql-bin.000001:4`.";
    CheckpointBroken 24002 "checkpoint" Internal High NeedsPerson,
        "The progress that the target holds for a task can't be read, or contradicts itself.",
        "Please bring all workers to the same version, then execute `resume-task`. If the error stays, have the tables copied again: execute `stop-task`; empty the copied tables at the target; then execute `start-task --remove-meta`.";
    TargetsDifferByCase 26001 "task-check" Internal Medium NeedsPerson,
        "The names of two tables at the target differ only in letter case.",
        "Please change the routes.";
    CheckOpenDatabase 26002 "task-check" Internal High NeedsPerson,
        "The pre-check can't connect to a database.",
        "Please check address, user and password, and that the server runs and can be reached.";
    CheckFailed 26005 "task-check" Internal Medium NeedsPerson,
        "The pre-check found something that would stop the task.",
        "Please correct what the list says, or name the check in `ignore-checking-items` of the task file.";
    CheckGtidMode 26007 "task-check" Internal Medium NeedsPerson,
        "`enable-gtid` of a source is set, and the server does not use GTIDs.",
        "Please set `gtid_mode=ON` at the source, or `enable-gtid: false` in its file.";
    RelayRead 30015 "relay-unit" Upstream High Retryable,
        "The relay log can't read the source's binlog.",
        "Please check that the source runs and can be reached. The relay log tries again by itself, and tasks read from the source meanwhile.";
    RelayPurgeForbidden 30037 "relay-unit" Internal High NeedsPerson,
        "It is not known which files of the relay log are still needed.",
        "Please wait until every task of the source follows the binlog, or has been stopped, and try again.";
    DumpFailed 32001 "dump-unit" Internal High Retryable,
        "The source's tables can't be read, or not be written into files.",
        "Please correct what the cause says; the task tries again by itself where that can help.";
    DumpLockRefused 32004 "dump-unit" Internal High NeedsPerson,
        "The source's account may not lock the tables for a consistent copy.",
        "Please grant RELOAD, or LOCK TABLES, to the account.";
    LoadFailed 34019 "load-unit" Internal High NeedsPerson,
        "Rows can't be copied into the target.",
        "Please correct what the cause says, then execute `resume-task`.";
    DmlStatement 36014 "sync-unit" Internal High NeedsPerson,
        "A change was logged as a statement and not as rows.",
        "Please set `binlog_format=ROW` at the source, for sessions that run already as well.";
    ColumnCountMismatch 36027 "sync-unit" Internal High NeedsPerson,
        "A row in the binlog has other columns than its table is known to have.",
        "Please execute `pause-task`, give the table the definition that it had at this position with `binlog-schema update TASK DATABASE TABLE FILE`, then execute `resume-task`.";
    ShardConflict 36062 "sync-unit" Internal High NeedsPerson,
        "A DDL of one shard does not fit the table that it shares with others, and `strict-optimistic-shard-mode` is set.",
        "Please give the other shards the same change, or look at `shard-ddl-lock`, then execute `resume-task`.";
    DdlUnparseable 36067 "sync-unit" Internal High NeedsPerson,
        "A DDL statement can't be parsed, or can't be executed at the target as it is.",
        "Please do at the target what the statement does, then execute `binlog skip`; or exclude the table with the task's `block-allow-list`.";
    BinlogRead 36069 "sync-unit" Upstream High Retryable,
        "The next event of the source's binlog could not be read.",
        "Please check that the source runs and can be reached. If it does, check its binlog with mysqlbinlog.";
    TargetTableMissing 36070 "sync-unit" Downstream High NeedsPerson,
        "A table does not exist at the target.",
        "Please create the table at the target, then execute `resume-task`.";
    MasterConfigToml 38011 "dm-master" Internal Medium NeedsPerson,
        "The configuration file of dm-master is not valid.",
        "Please correct the key that the message names.";
    MasterDurationInvalid 38014 "dm-master" Internal Medium NeedsPerson,
        "A duration in dm-master's configuration is not valid.",
        "Please give a duration such as `30s`.";
    WorkerAnsweredError 38032 "dm-master" Internal High NeedsPerson,
        "A worker answered with an error.",
        "Please execute `query-status` to check status.";
    WorkerTimeout 38033 "dm-master" Internal High Retryable,
        "A worker did not answer in time; what was asked may have been done.",
        "Please execute `query-status` to check status.";
    MasterAddrInvalid 38035 "dm-master" Internal High NeedsPerson,
        "An address in the configuration of dm-master is missing or not valid.",
        "Please give `host:port`.";
    InvalidOperation 38041 "dm-master" Internal Medium NeedsPerson,
        "The command is not known, or not possible for what it names.",
        "Please correct the command as the message says.";
    AdvertiseAddrInvalid 38042 "dm-master" Internal High NeedsPerson,
        "Other machines can't reach dm-master by the address that it advertises.",
        "Please give `host:port` with a host that the other members can reach.";
    NotLeader 38043 "dm-master" Internal High Retryable,
        "The master that was asked does not lead, and can't reach the one that does.",
        "Please try again. If the error stays, bring back a majority of the masters.";
    StageNotReached 38045 "dm-master" Internal Medium Retryable,
        "The expected stage was not reached in time.",
        "Please execute `query-status` to check status.";
    WorkerConfigToml 40004 "dm-worker" Internal Medium NeedsPerson,
        "The configuration file of dm-worker is not valid.",
        "Please correct the key that the message names.";
    SourceConfigIdMissing 40005 "dm-worker" Internal Medium NeedsPerson,
        "A source file has no `source-id`.",
        "Please set `source-id`.";
    SourceConfigIdTooLong 40006 "dm-worker" Internal Medium NeedsPerson,
        "`source-id` in a source file is longer than 32 characters.",
        "Please shorten `source-id`.";
    RelayNameInvalid 40007 "dm-worker" Internal Medium NeedsPerson,
        "`relay-binlog-name` is not the name of a binlog file.",
        "Please give a name such as `mysql-bin.000001`.";
    WorkerStage 40050 "dm-worker" Internal High NeedsPerson,
        "The state of the task does not allow this.",
        "Please look at the state with `query-status`.";
    SubtaskNotFound 40054 "dm-worker" Internal High NeedsPerson,
        "The task does not have this source, or its worker does not run it.",
        "Please check the names of the task and the source.";
    WorkerAddrInvalid 40069 "dm-worker" Internal High NeedsPerson,
        "An address in the configuration of dm-worker is missing, or the masters can't reach it.",
        "Please give `host:port` with a host that the masters can reach.";
    WorkerJoin 40077 "dm-worker" Internal High Retryable,
        "`join` of dm-worker is missing, or is no list of addresses.",
        "Please set `join` to the addresses (`master-addr`) of the masters.";
    RouteAmbiguous 40080 "dm-worker" Internal High NeedsPerson,
        "Several routes match a table.",
        "Please make their patterns narrower, so that one route matches it.";
    ValidatorNotFound 43006 "validator" Internal Medium NeedsPerson,
        "No validation runs, or has run, for the task.",
        "Please execute `validation start`.";
    WorkerNameTaken 46003 "scheduler" Internal Medium NeedsPerson,
        "Another worker has this name.",
        "Please choose another `name`, or stop the worker that has it.";
    WorkerUnknown 46004 "scheduler" Internal Medium NeedsPerson,
        "There is no such worker.",
        "Please check the name with `list-member --worker`.";
    WorkerOnline 46005 "scheduler" Internal Medium NeedsPerson,
        "The worker is still online.",
        "Please stop the worker first.";
    SourceExists 46007 "scheduler" Internal Medium NeedsPerson,
        "A source with this id exists.",
        "Please choose another `source-id`, or change the source that is there with `operate-source update FILE`.";
    SourceNotFound 46008 "scheduler" Internal Medium NeedsPerson,
        "There is no such source.",
        "Please check the id with `operate-source show`, or create the source with `operate-source create FILE`.";
    SourcesUnbound 46009 "dm-master" Internal Medium Retryable,
        "Some sources have no worker.",
        "Please start more workers, or bring back those that are offline.";
    SourceHasTasks 46010 "dm-master" Internal Medium NeedsPerson,
        "Tasks still use the source.",
        "Please stop these tasks first, with `stop-task`.";
    SubtaskExists 46014 "scheduler" Internal Medium NeedsPerson,
        "The task exists already for these sources.",
        "Please use `stop-task` first, or choose another name.";
    SubtasksNotFound 46016 "dm-master" Internal Medium NeedsPerson,
        "The task does not exist for these sources.",
        "Please check the names with `query-status`.";
    TaskNotFound 46018 "scheduler" Internal Medium NeedsPerson,
        "There is no such task.",
        "Please check the name with `query-status`.";
    CtlConnect 48001 "dmctl" Internal High Retryable,
        "dmctl could not reach any master.",
        "Please check your network connection.";
    CtlTls 48002 "dmctl" Internal Medium NeedsPerson,
        "dmctl can't use the files that it was given for TLS.",
        "Please check the files of `--ssl-ca`, `--ssl-cert` and `--ssl-key`.";
    Fenced 51001 "fence" Downstream High Fatal,
        "Another worker has taken this source over at the target.",
        "Nothing needs to be done: the other worker goes on with the task. `list-member --worker` shows which one has the source.";
    ForeignCluster 51002 "fence" Downstream High NeedsPerson,
        "The target's progress tables belong to another cluster.",
        "Please execute `resume-task` if the task is to go on here: the other cluster's task stops then. Otherwise execute `stop-task`, or choose another `meta-schema`.";
    MetaMissingAtTarget 51003 "fence" Downstream High NeedsPerson,
        "The tables with the task's progress, or rows of them, are missing at the target.",
        "Please restore them from a backup that is as old as the target's tables, or execute `stop-task`, empty the copied tables at the target, and execute `start-task --remove-meta`.";
    PacketRefused 51004 "fence" Downstream Medium Retryable,
        "The target refused a write, because its record of this task has changed meanwhile.",
        "Nothing needs to be done: the task connects anew and reads there how far it is.";
    FenceUnsupported 51005 "fence" Downstream High NeedsPerson,
        "The target lacks something that keeps two workers from writing at once: it goes on with a packet after a failed statement, or hides a former worker's DDL.",
        "Please connect to the server directly and not through a proxy that splits statements.";
    RowMissed 51006 "sync-unit" Downstream High NeedsPerson,
        "An UPDATE or DELETE did not hit exactly one row at the target.",
        "Please compare the table at source and target, correct it, then execute `resume-task`.";
    LoadNotRestartable 51007 "load-unit" Downstream High NeedsPerson,
        "A copy of tables was interrupted and can't go on, and rows that it has written can't be told from others.",
        "Please execute `stop-task`; empty the copied tables at the target, for rows that are left there are written over, and those stay that the source has deleted meanwhile; then execute `start-task --remove-meta`.";
    SourceIdentityChanged 51008 "sync-unit" Upstream High NeedsPerson,
        "The server behind the source's address is another one, or its binlogs were reset.",
        "Please check the address in the source's file. If this server is the right one, have the tables copied again: execute `stop-task`; empty the copied tables at the target; then execute `start-task --remove-meta`.";
    SourceLacksTransactions 51009 "sync-unit" Upstream High NeedsPerson,
        "The source lacks transactions that were already applied, or has purged some that were not.",
        "Please point the source to the server that was followed. Or copy the tables again: execute `stop-task`; empty the copied tables at the target, for rows that are left there are written over, and those stay that the source has deleted meanwhile; then execute `start-task --remove-meta`.";
    NotSupportedYet 51010 "config" Internal Medium NeedsPerson,
        "A setting is not supported, and to ignore it would change what is replicated.",
        "Please remove the setting.";
    DdlUndecided 51011 "sync-unit" Downstream High NeedsPerson,
        "It is not known whether a DDL statement was executed at the target before a crash.",
        "Please look at the table at the target, then execute or undo the statement by hand as the message says.";
    ValueTruncated 51013 "sync-unit" Downstream High NeedsPerson,
        "A column of the target can't hold a value as it is at the source.",
        "Please make the target's column as wide as the source's, then execute `resume-task`.";
    BinlogCorrupt 51014 "sync-unit" Upstream High NeedsPerson,
        "An event of the binlog is damaged, or has an unknown form.",
        "Please check the source's binlog with mysqlbinlog, then execute `resume-task` to read it again.";
    OutcomeUnknown 51015 "dm-master" Internal High Retryable,
        "It is not known whether a change was accepted.",
        "Please repeat the command; it does no harm if it was accepted.";
    GtidStrictModeOff 51018 "task-check" Upstream High NeedsPerson,
        "`gtid_strict_mode` of a MariaDB source is off, and the task uses GTIDs.",
        "Please set `gtid_strict_mode=ON` at the source, or `enable-gtid: false` in its file.";
    EventUnsupported 51019 "sync-unit" Upstream High NeedsPerson,
        "The binlog has an event that can't be replicated.",
        "Please do at the target what the event does, then execute `binlog skip`.";
    Internal 51020 "functional" Internal High Fatal,
        "An internal check failed, and to go on could damage data.",
        "Please report the error with the logs of masters and workers.";
    WorkerNameInDoubt 51021 "dm-master" Internal Medium Retryable,
        "A new leader does not know yet whether the worker that has this name still runs.",
        "Nothing needs to be done: the worker registers again by itself.";
    AssignmentTooLarge 51022 "dm-master" Internal High NeedsPerson,
        "The tasks of one worker are larger than a message to it may be.",
        "Please start more workers, or stop some tasks; rules of a task count once for each of its sources.";
    ReplayNotPossible 51023 "sync-unit" Downstream High NeedsPerson,
        "A change may have been applied already, and to apply it again would make a difference.",
        "Please execute `stop-task` here, let DM go on and stop it there with `stop-task` while it runs, so that its checkpoint is exact, then execute `start-task` again; or exclude the table with block-allow-list, or load it anew.";
    DmCheckpointUnusable 51024 "checkpoint" Downstream High NeedsPerson,
        "The target has a checkpoint of DM that does not say where to begin.",
        "Please give the source the `source-id` that it has in DM, or let DM finish its load; or execute `start-task --remove-meta` to begin without the checkpoint.";
    StartTimeInvalid 51025 "config" Internal Medium NeedsPerson,
        "`--start-time` is not a time.",
        "Please give a time such as `2026-11-25 16:45:00`, with `Z` or an offset such as `+02:00` if it is not the source's own.";
    SpoolFull 51030 "sync-unit" Internal High NeedsPerson,
        "The worker's disk can't hold a large transaction until its commit is read.",
        "Please free disk space under the worker's `data-dir`, or raise its `spool-limit-mb`, then execute `resume-task`.";
    XaUndecided 51031 "sync-unit" Upstream High NeedsPerson,
        "An XA transaction can't be kept until it is committed or rolled back, or was prepared before the task began.",
        "Please commit or roll back prepared XA transactions at the source (`XA RECOVER` lists them), then execute `resume-task`.";
    FilterStops 51033 "sync-unit" Upstream High NeedsPerson,
        "A filter has the action `Error` for an event, or decides differently about parts of it.",
        "Please change the filter in the task file and start the task again, or execute `binlog skip`.";
    ExpressionUndecided 51034 "sync-unit" Upstream High NeedsPerson,
        "An expression filter can't be evaluated for a row exactly as the source would do it.",
        "Please change the expression in the task file so that it compares numbers or binary strings.";
    TargetFull 51035 "sync-unit" Downstream High NeedsPerson,
        "The target has no disk space for a change, or the change is larger than its `max_allowed_packet`.",
        "Please free disk space at the target, or set its `max_allowed_packet` to 1G, then execute `resume-task`.";
    ExtractColumn 51038 "sync-unit" Downstream High NeedsPerson,
        "A column that a route fills (`extract-table`, `extract-schema`, `extract-source`) is missing at the target, can't hold its value, or exists at the source as well.",
        "Please add the column to the table at the target, and not at the source; then execute `resume-task`.";
    ExtractTarget 51039 "sync-unit" Downstream High NeedsPerson,
        "A table for which a route fills columns (`extract-table`, `extract-schema`, `extract-source`) does not exist at the target. It is not created by itself, since its keys have to be chosen.",
        "Please create the table at the target with these columns, usually in its primary key, then execute `resume-task`.";
    ExtractRename 51040 "sync-unit" Upstream High NeedsPerson,
        "A table was renamed, and a route extracts other values from its new name.",
        "Please update the column in the rows that the table has at the target, and skip the statement with `binlog skip`.";
    TablesAdded 51041 "task-check" Internal High NeedsPerson,
        "The rules of a task that has run take in tables whose rows were never copied.",
        "Please start the task with its former rules, and give these tables a task of their own.";
    GtidOutOfOrder 51042 "sync-unit" Upstream High NeedsPerson,
        "A MariaDB source has logged a transaction with a lower sequence number after one with a higher, which `gtid_strict_mode=ON` would have refused. By its GTID it can't be told from those that are applied.",
        "Please execute `stop-task`; set `enable-gtid: false` in the source's file and execute `operate-source update`; then start the task as `incremental` with this place as its `meta`, by `start-task --remove-meta`.";
    SecretKeyMissing 51050 "dm-master" Internal High NeedsPerson,
        "A stored configuration is encrypted, and the masters have no key, or another one.",
        "Please give every master the file with the cluster's key as `secret-key-path`, and start it again.";
    SealedByLaterVersion 51051 "dm-master" Internal High NeedsPerson,
        "A stored configuration is encrypted in a format of a later version.",
        "Please run the version of dm-master that the other masters run.";
    JoinTokenInvalid 51053 "config" Internal Medium NeedsPerson,
        "The file of `join-token-path` is not named, can't be read, or holds no token.",
        "Please give every master and worker the file with the cluster's join token. For a new one, `openssl rand -hex 32` makes its content.";
    JoinTokenRefused 51054 "functional" Internal Medium NeedsPerson,
        "One end of a connection has no join token, or another one.",
        "Please give every master and worker, and dmctl, the same token as `join-token-path`. Over HTTP send it as `Authorization: Bearer TOKEN`.";
    CallerNotLetIn 51055 "functional" Internal Medium NeedsPerson,
        "A program connects without TLS, or with a certificate that is not allowed here.",
        "Please connect with TLS and a certificate whose common name is in `cert-allowed-cn` or holds a role (`[roles]`).";
    RoleTooLow 51056 "functional" Internal Medium NeedsPerson,
        "The caller's role does not allow the command.",
        "Please ask somebody who has the role, or have your common name moved to another one in `[roles]` of every dm-master.";
    MasterOffline 51057 "dm-master" Internal Medium Retryable,
        "A master does not answer.",
        "Please look with `list-member --master` whether it is alive.";
    WorkerOfOtherCluster 51059 "dm-master" Internal Medium Retryable,
        "A worker belongs to another cluster than the master that it calls.",
        "Please set `join` of the worker to the masters of its cluster. To give it to another cluster, empty its `data-dir`.";
    WorkerOffline 51060 "scheduler" Internal Medium NeedsPerson,
        "The worker is offline.",
        "Please choose a worker that `list-member --worker` shows as free or bound.";
    RelayWrite 51061 "relay-unit" Internal High Retryable,
        "The relay log can't be written or read on the worker's disk.",
        "Please look at the worker's disk; the relay log tries again by itself, and tasks read from the source meanwhile.";
    RelayAbsent 51062 "relay-unit" Internal Medium NeedsPerson,
        "The source has no relay log, or not this file of it.",
        "Please look at `relayStatus` in `query-status`; `start-relay -s SOURCE` starts a relay log.";
    DocumentExists 51070 "dm-master" Internal Medium NeedsPerson,
        "A template with this name exists.",
        "Please choose another name, or change the one that is there.";
    DocumentNotFound 51071 "dm-master" Internal Medium NeedsPerson,
        "No template has this name.",
        "Please check the name.";
    ShardLockNotFound 51072 "dm-master" Internal Medium NeedsPerson,
        "No DDL statement of a merged table waits under this id.",
        "Please look at `shard-ddl-lock`. A lock goes by itself when all shards have had the same DDL.";
    ShardOperator 51073 "sync-unit" Internal Low Retryable,
        "A user has decided what becomes of a DDL statement that waits for other shards.",
        "Nothing needs to be done: the task goes on by itself.";
    ValidationRuns 51080 "validator" Internal Medium NeedsPerson,
        "A validation that runs can't get another mode or start time.",
        "Please execute `validation stop` first.";
    ValidationWaits 51081 "validator" Internal Low Retryable,
        "A validation waits until its task follows the binlog.",
        "Please look at the task with `query-status`.";
    RowErrorUnknown 51082 "validator" Internal Medium NeedsPerson,
        "The validation has found no different row with this id.",
        "Please take an id that `validation show-error` shows.";
    LaterFormat 51090 "checkpoint" Internal High NeedsPerson,
        "A checkpoint, a relay log or a dump was written by a later version of dm-worker. It is left as it is.",
        "Please run the later version on this worker, or give the source to a worker that runs it with `transfer-source SOURCE WORKER`.";
    WorkerTooOld 51091 "scheduler" Internal Medium NeedsPerson,
        "The worker's version can't read the checkpoint of one of the source's tasks.",
        "Please upgrade that worker, or use one of the later version. To go back to the earlier version, execute `stop-task`; empty the copied tables at the target; then execute `start-task --remove-meta`.";
    ReplicationLoop 51100 "task-check" Internal High NeedsPerson,
        "The task would read its own writes, or writes that came from its target.",
        "Please route the tables to another database or server, or stop the task that replicates in the opposite direction.";
    DdlContext 51101 "sync-unit" Downstream High NeedsPerson,
        "A DDL statement would give another result on the target than it gave on the source. It was not executed.",
        "Please replace the statement with one that gives the same result on the target.";
    TargetAutomation 51102 "task-check" Downstream High NeedsPerson,
        "A trigger or an enabled event on the target would change migrated rows.",
        "Please drop the trigger or disable the event on the target, and create or enable it after the migration.";
    CascadeNotReplicated 51103 "task-check" Upstream High NeedsPerson,
        "A foreign key cascade on the source is not in the binlog, and the target would not perform it.",
        "Please migrate the parent table together with the child table.";
    CatalogNotVisible 51104 "task-check" Internal High NeedsPerson,
        "The account lacks a privilege to see all objects, so an empty result proves nothing.",
        "Please grant the privilege that the message names.";
    ReplicaUpdatesNotLogged 51105 "task-check" Upstream High NeedsPerson,
        "The source is a replica that does not write replicated changes to its binlog.",
        "Please restart the source with `log_slave_updates=ON`, or use its primary as the source.";
    DefinitionRejected 51106 "task-check" Downstream High NeedsPerson,
        "The target rejects the definition of a table.",
        "Please create the table on the target with a definition that the target supports.";
    ValueNotRepresentable 51107 "sync-unit" Internal High NeedsPerson,
        "A value or a definition cannot be read or written without changing it.",
        "Please change the column that the message names, or exclude its table from the task.";
}
