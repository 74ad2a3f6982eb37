//! The ways in which the stand-in differs from MySQL. Each names where TiDB has it: a file below `pkg/` of pingcap/tidb, a page of its
//! documentation, or "inferred" where it was concluded and not read.

macro_rules! switches {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        /// One of TiDB's manners.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Switch { $($(#[$doc])+ $name,)+ }

        impl Switch {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name,)+];
        }
    };
}

switches! {
    /// A SET executes its subqueries also in a branch that is not taken (planner/core/expression_rewriter.go).
    EagerSubqueries,
    /// A syntax error anywhere in a packet executes none of it (server/conn.go).
    ParseFirst,
    /// Each connection has another `@@hostname`, as behind a balancer (inferred).
    SeveralServers,
    /// Connection ids have 64 bits (page "KILL").
    WideIds,
    /// KILL of an unknown id succeeds (executor/simple.go).
    SilentKill,
    /// `IS_USED_LOCK` gives 1 and not the holder (page "Locking Functions").
    AnonymousLocks,
    /// `GET_LOCK` waits at least a second (same page), and a lock is lost without a word after an hour, here a second (inferred).
    FadingLocks,
    /// `ROW_COUNT()` is 0 after LOAD DATA (executor/executor.go).
    UncountedLoad,
    /// LOAD DATA commits the open transaction, up to 7.5 (page "LOAD DATA").
    CommittingLoad,
    /// A DDL goes on when its client is lost (page "ADMIN SHOW DDL").
    DetachedDdl,
    /// There is `information_schema.ddl_jobs` (infoschema/tables.go).
    JobList,
    /// KILL cancels the connection's job; without this the job outlives it, as at a shutdown (ddl/executor.go).
    KillCancelsJob,
    /// Each change of an ALTER is checked against the table as it was before (ddl/multi_schema_change.go).
    SeparateChanges,
    /// Few character sets and collations, and these by name only (page "Character Set and Collation", sessionctx/variable/varsutil.go).
    FewCollations,
    /// Nor those of MySQL 8, before 7.4 (same page).
    OldCollations,
    /// Default collations are the binary ones (same page).
    BinaryDefaults,
    /// latin1 is not converted (parser/charset/encoding_latin1.go). Bytes that TiDB would keep as broken UTF-8 are refused here.
    RawLatin1,
    /// A row has at most 6 MiB (page "TiDB Limitations").
    RowLimit,
    /// A transaction has a limit, here 1 MiB (page "TiDB Configuration File").
    TransactionLimit,
    /// Now and then a COMMIT fails with 9007, 8022 or 8028 (page "Error Codes").
    CommitConflicts,
    /// Now and then a connection ends at COMMIT: committed, not committed, or committed a little later (server/conn.go).
    UnknownCommits,
    /// A packet is executed to its end when its client has gone (server/conn.go).
    OrphanedPackets,
    /// Table names that differ in letter case mean one table (page "MySQL Compatibility").
    FoldedNames,
    /// There are no gap locks (page "Pessimistic Transaction Mode").
    NoGapLocks,
    /// A plain BEGIN is optimistic, as in old clusters and in DM's sessions (same page). What would need a lock there is refused here.
    OptimisticBegin,
    /// An AUTO_RANDOM column takes given values only where the session allows it (page "Error Codes", 8216).
    AutoRandom,
    /// The parent of a foreign key is listed with its child's database (executor/infoschema_reader.go).
    MislistedParents,
    /// There are no invisible columns; that they are a syntax error is inferred.
    VisibleColumns,
    /// Foreign keys are said to be off, as before 6.6 (page "FOREIGN KEY").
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
    /// `CREATE FULLTEXT INDEX` fails with 8200 (ddl).
    NoFulltextIndex,
    /// An UPDATE or DELETE warns that loading statistics timed out, unless the session does not wait for them
    /// (planner/core/rule_collect_plan_stats.go).
    StatisticsTimeouts,
}

impl Switch {
    /// Faults, and a limit that is far lower than TiDB's.
    const TROUBLES: [Self; 4] =
        [Self::CommitConflicts, Self::UnknownCommits, Self::StatisticsTimeouts, Self::TransactionLimit];

    /// A healthy TiDB 6.5.
    pub fn tidb_6() -> Vec<Self> {
        Self::ALL.iter().copied().filter(|switch| !Self::TROUBLES.contains(switch)).collect()
    }

    /// A healthy TiDB 8.5.
    pub fn tidb_8() -> Vec<Self> {
        let old = [Self::CommittingLoad, Self::OldCollations, Self::NoForeignKeys];
        Self::tidb_6().into_iter().filter(|switch| !old.contains(switch)).collect()
    }
}
