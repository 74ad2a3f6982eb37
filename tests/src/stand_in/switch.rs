//! The TiDB behaviours in which the stand-in differs from MySQL. Each cites its origin: a file under `pkg/`
//! in pingcap/tidb, a page of the TiDB documentation, or "inferred" if neither states it.

macro_rules! switches {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        /// A TiDB behaviour that the stand-in can imitate.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Switch { $($(#[$doc])+ $name,)+ }

        impl Switch {
            /// Every switch.
            pub const ALL: &[Self] = &[$(Self::$name,)+];
        }
    };
}

switches! {
    /// SET executes its subqueries even in a branch that is not taken (planner/core/expression_rewriter.go).
    EagerSubqueries,
    /// A syntax error anywhere in a multi-statement request prevents all of its statements from running
    /// (server/conn.go).
    ParseFirst,
    /// Each connection has a different `@@hostname`, as behind a load balancer (inferred).
    SeveralServers,
    /// Connection ids have 64 bits (page "KILL").
    WideIds,
    /// KILL of an unknown id succeeds (executor/simple.go).
    SilentKill,
    /// `IS_USED_LOCK` returns 1 instead of the holder's connection id (page "Locking Functions").
    AnonymousLocks,
    /// `GET_LOCK` waits at least a second (same page). A lock is silently lost after an hour, which is a
    /// second here (inferred).
    FadingLocks,
    /// `ROW_COUNT()` is 0 after LOAD DATA (executor/executor.go).
    UncountedLoad,
    /// LOAD DATA commits the open transaction, up to 7.5 (page "LOAD DATA").
    CommittingLoad,
    /// DDL continues after its client disconnects (page "ADMIN SHOW DDL").
    DetachedDdl,
    /// There is `information_schema.ddl_jobs` (infoschema/tables.go).
    JobList,
    /// KILL cancels the connection's DDL job. Without this switch the job outlives the connection, as in a
    /// shutdown (ddl/executor.go).
    KillCancelsJob,
    /// Each change of an ALTER is checked against the table as it was before (ddl/multi_schema_change.go).
    SeparateChanges,
    /// Only a few character sets and collations are supported, and only by name (page "Character Set and
    /// Collation", sessionctx/variable/varsutil.go).
    FewCollations,
    /// The `0900` collations of MySQL 8 are unsupported too, as before 7.4 (same page).
    OldCollations,
    /// Default collations are the binary ones (same page).
    BinaryDefaults,
    /// latin1 is not converted (parser/charset/encoding_latin1.go). The stand-in rejects bytes that TiDB
    /// would store as invalid UTF-8.
    RawLatin1,
    /// A row has at most 6 MiB (page "TiDB Limitations").
    RowLimit,
    /// The size of a transaction is limited, here to 1 MiB (page "TiDB Configuration File").
    TransactionLimit,
    /// COMMIT occasionally fails with error 9007, 8022 or 8028 (page "Error Codes").
    CommitConflicts,
    /// The connection occasionally closes during COMMIT. The transaction commits at once, a little later or
    /// never (server/conn.go).
    UnknownCommits,
    /// A multi-statement request runs to completion after its client disconnects (server/conn.go).
    OrphanedPackets,
    /// Table names are case-insensitive (page "MySQL Compatibility").
    FoldedNames,
    /// There are no gap locks (page "Pessimistic Transaction Mode").
    NoGapLocks,
    /// A plain BEGIN is optimistic, as in old clusters and in DM's sessions (same page). The stand-in rejects
    /// statements that would need a lock in such a transaction.
    OptimisticBegin,
    /// An AUTO_RANDOM column accepts explicit values only if the session allows them (page "Error Codes",
    /// 8216).
    AutoRandom,
    /// The parent of a foreign key is listed with its child's database (executor/infoschema_reader.go).
    MislistedParents,
    /// There are no invisible columns; that they are a syntax error is inferred.
    VisibleColumns,
    /// Foreign keys are reported as disabled, as before 6.6 (page "FOREIGN KEY").
    NoForeignKeys,
    /// An UPDATE converts a number for an ENUM or SET column to text, which matches a label before an index (pingcap/tidb#56832).
    NumbersAsLabels,
    /// `DROP CONSTRAINT` means `DROP CHECK`: a unique key or foreign key of that name stays (ddl/executor.go).
    KeptConstraints,
    /// LINEAR HASH and KEY partitioning put rows into other partitions than MySQL does (inferred).
    OtherPartitions,
    /// A referential action is an ordinary UPDATE, so it sets `ON UPDATE CURRENT_TIMESTAMP` columns (executor/foreign_key.go).
    CascadeTimestamps,
    /// There is no `@@datadir`, as in TiDB Cloud Starter (inferred).
    NoDatadir,
    /// START TRANSACTION takes one option, not a list (page "START TRANSACTION").
    SingleTransactionOption,
    /// `CREATE FULLTEXT INDEX` fails with 8200 (ddl).
    NoFulltextIndex,
    /// An UPDATE or DELETE warns that loading statistics timed out, unless the session does not wait for them
    /// (planner/core/rule_collect_plan_stats.go).
    StatisticsTimeouts,
    /// ALTER USER without REQUIRE erases the account's TLS options (executor/simple.go).
    ForgottenTls,
    /// A DOUBLE(M,D) column stores the number that is closest to its text, whereas MySQL stores 1.14 as
    /// 1.1400000000000001 (types/helper.go). The stand-in keeps such a column as a DECIMAL.
    NearestDoubles,
    /// -0 is stored as 0 (inferred from util/codec/float.go). The stand-in leaves LOAD DATA as it is.
    UnsignedZeros,
    /// An UPDATE cannot assign DEFAULT to a stored generated column that is NOT NULL (table/column.go).
    RequiredDefaults,
}

impl Switch {
    /// The switches that a healthy TiDB lacks: injected faults, and a limit far below the real one.
    const FAULTS: [Self; 4] =
        [Self::CommitConflicts, Self::UnknownCommits, Self::StatisticsTimeouts, Self::TransactionLimit];

    /// The switches that change what the MySQL server stores, so that a test cannot compare it with a source directly.
    const OTHER_VALUES: [Self; 2] = [Self::NearestDoubles, Self::UnsignedZeros];

    /// Returns the switches that imitate a healthy TiDB 6.5.
    pub fn tidb_6() -> Vec<Self> {
        let is_usual = |switch: &Self| !Self::FAULTS.contains(switch) && !Self::OTHER_VALUES.contains(switch);
        Self::ALL.iter().copied().filter(is_usual).collect()
    }

    /// Returns the switches that imitate a healthy TiDB 8.5.
    pub fn tidb_8() -> Vec<Self> {
        let old = [Self::CommittingLoad, Self::OldCollations, Self::NoForeignKeys];
        Self::tidb_6().into_iter().filter(|switch| !old.contains(switch)).collect()
    }
}
