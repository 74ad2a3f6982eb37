//! The operations that a clause of ALTER TABLE can request.

/// What a clause does. The keywords at the start of the clause decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// `ADD` of one column, index or constraint.
    Add(Added),
    /// `ADD [COLUMN] (a INT, KEY (a))`. The definitions are the clause's `items`.
    AddList,
    /// `MODIFY [COLUMN] name definition`.
    Modify,
    /// `CHANGE [COLUMN] old new definition`.
    Change,
    /// `ALTER` of a default, a visibility or an enforcement.
    Alter(Altered),
    /// `RENAME`.
    Rename(Renamed),
    /// `DROP` of anything but partitions.
    Drop(Dropped),
    /// `CONVERT TO CHARACTER SET`. The operands follow `TO`.
    ConvertCharset,
    /// `ALGORITHM [=] name`.
    Algorithm,
    /// `LOCK [=] name`.
    Lock,
    /// `ORDER BY a, b`.
    OrderBy,
    /// `UNION = (tables)`, which only a MERGE table has.
    Union,
    /// `DISCARD TABLESPACE`.
    DiscardTablespace,
    /// `IMPORT TABLESPACE`.
    ImportTablespace,
    /// Table options, which may follow each other without commas, or a command such as `FORCE` or `DISABLE KEYS`.
    TableOptions,
    /// An operation on partitions or on the partitioning.
    Partition(PartitionOperation),
    /// A clause that the parser does not know. It may do anything, so each consumer has to decide what that means.
    Unknown,
}

impl Operation {
    /// Returns whether the clause contains definitions of columns, indexes or constraints.
    pub fn has_definitions(self) -> bool {
        matches!(self, Self::Add(_) | Self::AddList | Self::Modify | Self::Change)
    }

    /// Returns whether the clause is `PARTITION BY` or `REMOVE PARTITIONING`, which need no comma before them.
    pub fn is_repartitioning(self) -> bool {
        matches!(self, Self::Partition(PartitionOperation::PartitionBy | PartitionOperation::Remove))
    }
}

/// The object of `ADD`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Added {
    Column,
    Index(IndexKind),
    ForeignKey,
    Check,
    /// MariaDB's `PERIOD FOR`.
    Period,
    SystemVersioning,
}

/// The kind of a new index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum IndexKind {
    Primary,
    Unique,
    Fulltext,
    Spatial,
    Vector,
    /// `INDEX` or `KEY` alone.
    Plain,
}

/// The object of `ALTER`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Altered {
    Column,
    Index,
    Check,
    Constraint,
}

/// The object of `RENAME`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Renamed {
    Column,
    Index,
    Table,
}

/// The object of `DROP`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Dropped {
    Column,
    PrimaryKey,
    Index,
    ForeignKey,
    Check,
    /// `DROP CONSTRAINT`, whose name may be that of a CHECK constraint, a foreign key or a unique key.
    Constraint,
    /// MariaDB's `PERIOD FOR`.
    Period,
    SystemVersioning,
}

/// An operation on partitions. A variant without a description is the keyword before `PARTITION`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum PartitionOperation {
    Add,
    Drop,
    Truncate,
    Exchange,
    Reorganize,
    Coalesce,
    Rebuild,
    Discard,
    Import,
    /// `ANALYZE`, `CHECK`, `OPTIMIZE` or `REPAIR PARTITION`.
    Maintain,
    /// MariaDB's `CONVERT PARTITION p TO TABLE t`.
    ConvertToTable,
    /// MariaDB's `CONVERT TABLE t TO PARTITION p`.
    ConvertFromTable,
    /// `PARTITION BY`.
    PartitionBy,
    /// `REMOVE PARTITIONING`.
    Remove,
}

/// The keywords that `PARTITION` follows.
pub(super) const PARTITION_VERBS: [(&str, PartitionOperation); 14] = [
    ("ADD", PartitionOperation::Add),
    ("DROP", PartitionOperation::Drop),
    ("TRUNCATE", PartitionOperation::Truncate),
    ("EXCHANGE", PartitionOperation::Exchange),
    ("REORGANIZE", PartitionOperation::Reorganize),
    ("COALESCE", PartitionOperation::Coalesce),
    ("REBUILD", PartitionOperation::Rebuild),
    ("DISCARD", PartitionOperation::Discard),
    ("IMPORT", PartitionOperation::Import),
    ("ANALYZE", PartitionOperation::Maintain),
    ("CHECK", PartitionOperation::Maintain),
    ("OPTIMIZE", PartitionOperation::Maintain),
    ("REPAIR", PartitionOperation::Maintain),
    ("CONVERT", PartitionOperation::ConvertToTable),
];

/// The first keywords of the table options and commands that a table model skips, because they do not affect rows.
pub(crate) const UNMODELLED_OPTIONS: [&str; 54] = [
    "ALGORITHM",
    "LOCK",
    "FORCE",
    "ORDER",
    "ENABLE",
    "DISABLE",
    "COMMENT",
    "AUTO_INCREMENT",
    "ROW_FORMAT",
    "KEY_BLOCK_SIZE",
    "STATS_PERSISTENT",
    "STATS_AUTO_RECALC",
    "STATS_SAMPLE_PAGES",
    "PARTITION",
    "REORGANIZE",
    "COALESCE",
    "TRUNCATE",
    "REMOVE",
    "REBUILD",
    "OPTIMIZE",
    "ANALYZE",
    "CHECK",
    "REPAIR",
    "MAX_ROWS",
    "MIN_ROWS",
    "AVG_ROW_LENGTH",
    "CHECKSUM",
    "PACK_KEYS",
    "DELAY_KEY_WRITE",
    "COMPRESSION",
    "ENCRYPTION",
    "INSERT_METHOD",
    "TABLESPACE",
    "CONNECTION",
    "WITH",
    "WITHOUT",
    "SECONDARY_LOAD",
    "SECONDARY_UNLOAD",
    "SECONDARY_ENGINE",
    "SECONDARY_ENGINE_ATTRIBUTE",
    "ENGINE_ATTRIBUTE",
    "AUTOEXTEND_SIZE",
    "PAGE_CHECKSUM",
    "PAGE_COMPRESSED",
    "PAGE_COMPRESSION_LEVEL",
    "TRANSACTIONAL",
    "ENCRYPTED",
    "ENCRYPTION_KEY_ID",
    "IETF_QUOTES",
    "DATA",
    "INDEX",
    "PASSWORD",
    "STORAGE",
    "UNION",
];

/// The first keywords of the other table options, including TiDB's.
pub(super) const OTHER_OPTIONS: [&str; 22] = [
    "CONVERT",
    "DEFAULT",
    "CHARACTER",
    "CHAR",
    "CHARSET",
    "COLLATE",
    "ENGINE",
    "UPGRADE",
    "SEQUENCE",
    "TABLE_CHECKSUM",
    "SET",
    "CACHE",
    "NOCACHE",
    "COMPACT",
    "ATTRIBUTES",
    "PLACEMENT",
    "SHARD_ROW_ID_BITS",
    "AUTO_ID_CACHE",
    "AUTO_RANDOM_BASE",
    "TTL",
    "TTL_ENABLE",
    "TTL_JOB_INTERVAL",
];
