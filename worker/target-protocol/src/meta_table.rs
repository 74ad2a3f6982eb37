//! The tables that a task has in the meta schema.

use crate::literal::quote_identifier;

macro_rules! meta_tables {
    ($($(#[$doc:meta])+ $name:ident = $suffix:literal,)+) => {
        /// A table of a task in the meta schema. Its name is the task's name, followed by a suffix.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum MetaTable { $($(#[$doc])+ $name,)+ }

        impl MetaTable {
            /// Every meta table.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// Returns the part of the name that follows the task's name.
            pub const fn suffix(self) -> &'static str {
                match self { $(Self::$name => $suffix,)+ }
            }
        }
    };
}

meta_tables! {
    /// The accounts that the task has created.
    Accounts = "_accounts",
    /// The state of a cutover's write barrier.
    Barrier = "_barrier",
    /// The executed sets, the rules and the seals.
    Checkpoint = "_checkpoint",
    /// The intent records of DDL statements.
    Ddl = "_ddl",
    /// The tracked definitions of the source's tables.
    Definition = "_definition",
    /// The progress of a diff.
    Diff = "_diff",
    /// The statements that a diff has written for `--fix-sql`.
    DiffSql = "_diff_sql",
    /// The fence of each connection.
    Lane = "_lane",
    /// The manifest and the chunks of a load.
    Load = "_load",
    /// The views and stored programs that the task has created.
    Objects = "_objects",
    /// The rows that repairs have deleted or overwritten.
    Repaired = "_repaired",
    /// The definitions with which a cutover starts a task.
    Start = "_start",
    /// The tables that a finished cutover has put in charge.
    Switched = "_switched",
    /// DM's checkpoint.
    SyncerCheckpoint = "_syncer_checkpoint",
    /// The triggers that a cutover has removed from the idle side.
    Triggers = "_triggers",
    /// The progress of continuous validation.
    Validation = "_validation",
    /// The rows that continuous validation has found different.
    ValidationError = "_validation_error",
    /// The verification ledger.
    Verification = "_verification",
}

impl MetaTable {
    /// Returns the table's unquoted name.
    pub fn name(self, task: &str) -> String {
        format!("{task}{}", self.suffix())
    }

    /// Returns the table's quoted name, with its database.
    pub fn quoted(self, meta_schema: &str, task: &str) -> String {
        format!("{}.{}", quote_identifier(meta_schema), quote_identifier(&self.name(task)))
    }

    /// Returns the task whose table of this kind has the unquoted `name`.
    pub fn task_of(self, name: &str) -> Option<&str> {
        name.strip_suffix(self.suffix())
    }
}
