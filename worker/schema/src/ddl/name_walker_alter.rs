//! Finds the identifiers in ALTER TABLE clauses and partition definitions.

use super::name_walker::NameWalker;
use crate::alter_table::{Added, AlterClause, AlterTable, Dropped, Operation, PartitionOperation, Renamed};

const NO_BINLOG_KEYWORDS: [&str; 2] = ["NO_WRITE_TO_BINLOG", "LOCAL"];

impl NameWalker<'_, '_> {
    pub(super) fn walk_alter_table(&mut self, alter: &AlterTable<'_>) {
        for clause in &alter.clauses {
            // The walk through a malformed clause can pass its end, and no name may be recorded twice, so a clause
            // that the cursor has already entered is skipped.
            if clause.range.start >= self.cursor.index() {
                self.walk_alter_clause(clause);
            }
        }
    }

    fn walk_alter_clause(&mut self, clause: &AlterClause<'_>) {
        self.cursor.seek(clause.operands().index());
        match clause.operation {
            Operation::Add(Added::SystemVersioning) => return,
            Operation::Add(added) => {
                if added != Added::Column {
                    self.cursor.seek(clause.after_verb().index());
                }
                self.item_prefix = "ADD ";
                return self.walk_definition();
            }
            // The names in MariaDB's `ADD IF NOT EXISTS (...)` are not recorded.
            Operation::AddList if clause.is_conditional => {}
            Operation::AddList => {
                self.item_prefix = "";
                self.walk_definition_list();
            }
            Operation::Drop(Dropped::PrimaryKey | Dropped::Period | Dropped::SystemVersioning) => {}
            Operation::Modify | Operation::Alter(_) | Operation::Drop(_) => {
                self.eat_name();
            }
            Operation::Change => {
                self.eat_name();
                self.eat_name();
            }
            Operation::Rename(Renamed::Column | Renamed::Index) => {
                self.eat_name();
                self.cursor.eat_word("TO");
                self.eat_name();
            }
            Operation::OrderBy => {
                while !self.cursor.at_end() {
                    self.eat_name();
                    self.cursor.skip_item();
                    self.cursor.take();
                }
            }
            Operation::Partition(operation) => self.walk_partition_operation(operation),
            // Which words of an unknown clause are names cannot be guessed, so only its expressions count.
            Operation::Unknown
            | Operation::Rename(Renamed::Table)
            | Operation::ConvertCharset
            | Operation::Algorithm
            | Operation::Lock
            | Operation::Union
            | Operation::DiscardTablespace
            | Operation::ImportTablespace
            | Operation::TableOptions => {}
        }
        self.walk_attributes();
    }

    /// Records the names in the operands of an operation on partitions.
    fn walk_partition_operation(&mut self, operation: PartitionOperation) {
        match operation {
            PartitionOperation::PartitionBy => self.walk_partitioning(),
            PartitionOperation::Remove => {}
            PartitionOperation::Add => {
                self.cursor.eat_any_word(&NO_BINLOG_KEYWORDS);
                self.walk_partition_definitions();
            }
            PartitionOperation::ConvertFromTable => {
                self.skip_table_name();
                if self.cursor.eat_words(&["TO", "PARTITION"]) {
                    self.eat_name();
                }
            }
            _ => self.walk_partition_names(),
        }
    }

    /// Records a list of partition names, and the names in a following `INTO (...)`.
    fn walk_partition_names(&mut self) {
        self.cursor.eat_any_word(&NO_BINLOG_KEYWORDS);
        if !self.cursor.eat_word("ALL") && !self.cursor.is_word("INTO") {
            self.eat_name();
            while self.cursor.eat_punct(',') {
                self.eat_name();
            }
        }
        if self.cursor.eat_word("INTO") {
            self.walk_partition_definitions();
        }
    }

    /// Records the names that follow PARTITION BY.
    pub(super) fn walk_partitioning(&mut self) {
        self.walk_partition_function();
        while let Some(token) = self.cursor.peek() {
            if token.is_punct(',') {
                break;
            } else if token.is_punct('(') {
                self.walk_partition_definitions();
            } else if self.cursor.eat_words(&["SUBPARTITION", "BY"]) {
                self.walk_partition_function();
            } else {
                self.cursor.take();
            }
        }
    }

    /// Records the columns of a partitioning function, such as `HASH (expression)` or `RANGE COLUMNS (a, b)`.
    fn walk_partition_function(&mut self) {
        self.cursor.eat_word("LINEAR");
        let is_by_key = self.cursor.eat_word("KEY");
        if !is_by_key {
            self.cursor.eat_any_word(&["HASH", "RANGE", "LIST"]);
        }
        if self.cursor.eat_word("ALGORITHM") {
            self.cursor.seek(self.cursor.index() + 2);
        }

        if is_by_key || self.cursor.eat_word("COLUMNS") {
            self.walk_column_list();
        } else {
            self.walk_expression();
        }
    }

    /// Records the partition and subpartition names in `(PARTITION p0 VALUES ..., ...)`.
    fn walk_partition_definitions(&mut self) {
        if !self.cursor.eat_punct('(') {
            return;
        }
        while let Some(token) = self.cursor.peek() {
            if self.cursor.eat_any_word(&["PARTITION", "SUBPARTITION"]) {
                self.eat_name();
            } else if token.is_punct('(') && self.cursor.peek_at(1).is_some_and(|t| t.is_word("SUBPARTITION"))
            {
                self.walk_partition_definitions();
            } else if token.is_punct('(') {
                self.cursor.skip_parens();
            } else {
                self.cursor.take();
                if token.is_punct(')') {
                    break;
                }
            }
        }
    }
}
