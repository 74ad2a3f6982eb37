//! One classified statement.

use crate::{
    alter_table::{AlterTable, PartitionOperation},
    lex::{Cursor, tokenize_or_empty},
    name::TableName,
    sql_mode::SqlMode,
};

/// Verb of an XA statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum XaVerb {
    /// `XA START` or `XA BEGIN`.
    Start,
    /// `XA END`.
    End,
    /// `XA PREPARE`.
    Prepare,
    /// `XA COMMIT`.
    Commit,
    /// `XA ROLLBACK`.
    Rollback,
}

/// A type of stored object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum StoredObject {
    View,
    Trigger,
    Procedure,
    Function,
    Event,
    /// MariaDB's package of routines.
    Package,
}

impl StoredObject {
    /// All types, in the order of their discriminants.
    pub const ALL: [Self; 6] =
        [Self::View, Self::Trigger, Self::Procedure, Self::Function, Self::Event, Self::Package];

    /// Returns the SQL keyword in lower case.
    pub const fn name(self) -> &'static str {
        match self {
            Self::View => "view",
            Self::Trigger => "trigger",
            Self::Procedure => "procedure",
            Self::Function => "function",
            Self::Event => "event",
            Self::Package => "package",
        }
    }
}

/// Why a statement is not replicated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkipReason {
    /// The statement operates on a view, trigger, routine or event.
    StoredObject(StoredObject),
    /// Any other reason. The string only describes the statement for debugging.
    Other(&'static str),
}

/// A feature that prevents a statement from being replicated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)]
pub enum UnsupportedFeature {
    #[error("cannot replicate several statements in one event")]
    MultipleStatements,
    #[error("cannot replicate a SET statement")]
    SetStatement,
    #[error("cannot replicate this XA statement")]
    XaStatement,
    #[error("cannot replicate an import of table files")]
    TableImport,
    #[error("cannot replicate a MERGE table")]
    MergeTable,
    #[error("cannot replicate a default that uses a sequence in Oracle syntax (.NEXTVAL or .CURRVAL)")]
    OracleSequenceSyntax,
}

/// The kind of a binlog statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DdlKind {
    /// `CREATE DATABASE` or `CREATE SCHEMA`.
    CreateDatabase,
    /// `ALTER DATABASE` or `ALTER SCHEMA`.
    AlterDatabase,
    /// `DROP DATABASE` or `DROP SCHEMA`.
    DropDatabase,
    /// `CREATE TABLE` with columns.
    CreateTable,
    /// `CREATE TABLE ... LIKE`. The tables are the new table and the original table.
    CreateTableLike,
    /// `CREATE TABLE ... SELECT` in statement format. The task must stop, because the rows depend on data
    /// that the target may not have.
    CreateTableSelect,
    /// `ALTER TABLE`.
    AlterTable,
    /// `DROP TABLE` of one table.
    DropTable,
    /// `TRUNCATE TABLE`.
    TruncateTable,
    /// `RENAME TABLE` of one pair; the tables are the old and the new name.
    RenameTable,
    /// `CREATE INDEX`.
    CreateIndex,
    /// `DROP INDEX`.
    DropIndex,
    /// `BEGIN` or `START TRANSACTION`.
    Begin,
    /// `COMMIT`.
    Commit,
    /// `ROLLBACK` of the whole transaction.
    Rollback,
    /// `SAVEPOINT`, `RELEASE SAVEPOINT` or `ROLLBACK TO`: no effect on row events that were logged.
    Savepoint,
    /// `XA ..`.
    Xa(XaVerb),
    /// DML in statement format. The tables are those that it modifies, and are empty if they cannot be
    /// determined. The task must stop unless none of the tables is replicated.
    StatementDml,
    /// A statement that is not replicated, as in DM.
    Skip(SkipReason),
    /// A statement that the parser does not recognise. See [`DdlStatement::decide_unknown`].
    Unknown,
    /// A statement that uses an unsupported feature. The task must stop unless a filter or a binlog operator
    /// skips the statement.
    Unsupported(UnsupportedFeature),
}

impl DdlKind {
    /// Returns whether statements of this kind are executed on the target.
    pub fn is_ddl(self) -> bool {
        use DdlKind::*;
        matches!(
            self,
            CreateDatabase
                | AlterDatabase
                | DropDatabase
                | CreateTable
                | CreateTableLike
                | AlterTable
                | DropTable
                | TruncateTable
                | RenameTable
                | CreateIndex
                | DropIndex
        )
    }
}

/// How to recover when a statement was sent to the target and its outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DdlClass {
    /// Either the statement changes the table definitions, or a retry has no effect. If the definitions still
    /// equal those stored in the intent, the statement is retried.
    Decidable,
    /// The statement can be retried if nothing was applied after it and no other source writes to the table.
    Repeatable,
    /// The operator has to find out whether the statement was executed.
    Neither,
}

/// A table's new name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewName {
    /// The name after the statement.
    pub name: TableName,
    /// Whether renaming the table is the only effect of the statement.
    pub is_only_change: bool,
}

/// How a statement uses sequences, which only MariaDB has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum SequenceUse {
    /// The statement uses no sequence.
    #[default]
    None,
    /// A column takes its default from a sequence.
    Default,
    /// The statement creates, alters or drops a sequence. The server treats a sequence as a table with a
    /// single row.
    Subject,
}

/// The byte range of a table name in the canonical text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NameSpan {
    pub start: usize,
    pub end: usize,
    /// Index in the statement's tables.
    pub table: usize,
}

/// A classified statement. A DROP, RENAME or TRUNCATE of several tables is split into one statement per
/// table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DdlStatement {
    /// The kind of statement.
    pub kind: DdlKind,
    /// The tables that the statement names, with its subject first. Database DDL has one name with an empty
    /// table, and statements about other objects have none.
    pub tables: Vec<TableName>,
    /// How to recover if the outcome on the target is unknown.
    pub class: DdlClass,
    /// Whether the statement itself, rather than one of its clauses, has `IF EXISTS`.
    pub if_exists: bool,
    /// Whether the statement itself has `IF NOT EXISTS`.
    pub if_not_exists: bool,
    /// Whether the statement is known to have created its object on the source, despite `IF NOT EXISTS`.
    pub known_to_create: bool,
    /// MySQL's atomic CREATE TABLE .. SELECT: the rows follow as row events in the same transaction. The canonical
    /// text is without the `START TRANSACTION` clause, which only a replica may use.
    pub rows_follow: bool,
    /// The name that a RENAME TABLE, or an ALTER TABLE with RENAME TO, gives to the subject.
    pub new_name: Option<NewName>,
    /// How the statement uses sequences.
    pub sequences: SequenceUse,
    pub(super) text: String,
    pub(super) names: Vec<NameSpan>,
}

impl DdlStatement {
    /// Creates a statement with all flags unset.
    pub(super) fn new(
        kind: DdlKind,
        class: DdlClass,
        tables: Vec<TableName>,
        text: String,
        names: Vec<NameSpan>,
    ) -> Self {
        Self {
            kind,
            tables,
            class,
            if_exists: false,
            if_not_exists: false,
            known_to_create: false,
            rows_follow: false,
            new_name: None,
            sequences: SequenceUse::None,
            text,
            names,
        }
    }

    /// Returns the text with qualified table names in backticks. The text is valid without ANSI_QUOTES and
    /// NO_BACKSLASH_ESCAPES, whatever the event's `sql_mode` was. DML, transaction control and statements
    /// that the parser skips keep their original text.
    pub fn canonical(&self) -> &str {
        &self.text
    }

    /// Returns the clauses of the canonical text, or `None` if the statement is no ALTER TABLE.
    pub fn alter_table(&self) -> Option<AlterTable<'_>> {
        if self.kind == DdlKind::AlterTable { AlterTable::recognise(&self.text) } else { None }
    }

    /// Returns the canonical text with every table or database name replaced by the result of `map`. A
    /// database name is passed with an empty table.
    pub fn rewrite(&self, map: impl FnMut(&TableName) -> TableName) -> String {
        self.rewrite_with_spans(map).0
    }

    /// Works like [`Self::rewrite`], and also returns the positions of the new names.
    fn rewrite_with_spans(&self, mut map: impl FnMut(&TableName) -> TableName) -> (String, Vec<NameSpan>) {
        let mut out = String::with_capacity(self.text.len() + 32);
        let mut names = Vec::with_capacity(self.names.len());
        let mut at = 0;
        for span in &self.names {
            out.push_str(&self.text[at..span.start]);
            let start = out.len();
            out.push_str(&map(&self.tables[span.table]).quoted());
            names.push(NameSpan { start, end: out.len(), table: span.table });
            at = span.end;
        }
        out.push_str(&self.text[at..]);
        (out, names)
    }

    /// Converts the table and database names to lower case, as a server with `lower_case_table_names=1` does.
    #[must_use]
    pub fn with_lower_case_names(mut self) -> Self {
        let lower = |name: &TableName| name.folded();
        (self.text, self.names) = self.rewrite_with_spans(lower);
        self.tables = self.tables.iter().map(lower).collect();
        if let Some(new) = &mut self.new_name {
            new.name = lower(&new.name);
        }
        self
    }

    /// Inserts strings into the canonical text. The byte offsets must be ascending and outside table names.
    pub fn insert_text(&mut self, texts: &[(usize, String)]) {
        for (at, new) in texts.iter().rev() {
            self.text.insert_str(*at, new);
            for span in self.names.iter_mut().filter(|span| span.start >= *at) {
                span.start += new.len();
                span.end += new.len();
            }
        }
    }

    /// Returns whether the statement is a `CREATE OR REPLACE`, which drops an existing object of the same
    /// name.
    pub fn is_create_or_replace(&self) -> bool {
        let tokens = tokenize_or_empty(&self.text, SqlMode::default());
        Cursor::new(&tokens).eat_words(&["CREATE", "OR", "REPLACE"])
    }

    /// Removes a byte range from the canonical text, including the table names in it.
    pub fn remove_text(&mut self, part: std::ops::Range<usize>) {
        let length = part.len();
        self.names.retain(|span| span.end <= part.start || span.start >= part.end);
        for span in self.names.iter_mut().filter(|span| span.start >= part.end) {
            span.start -= length;
            span.end -= length;
        }
        self.text.replace_range(part, "");
    }

    /// Returns whether the statement is an ALTER IGNORE TABLE, which deletes the rows that violate a new unique key.
    pub fn ignores_duplicates(&self) -> bool {
        self.alter_table().is_some_and(|alter| alter.ignores_duplicates())
    }

    /// Returns the operation on partitions of an ALTER TABLE.
    pub fn partition_operation(&self) -> Option<PartitionOperation> {
        self.alter_table()?.partition_operation()
    }

    /// Returns the table or database on which the statement operates.
    pub fn subject(&self) -> Option<&TableName> {
        self.tables.first()
    }
}
