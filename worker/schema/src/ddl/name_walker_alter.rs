//! Finds the identifiers in ALTER TABLE clauses and partition definitions.

use super::name_walker::NameWalker;

/// The keywords of the operations that are followed by PARTITION.
const PARTITION_OPERATIONS: [&str; 12] = [
    "COALESCE",
    "TRUNCATE",
    "ANALYZE",
    "CHECK",
    "OPTIMIZE",
    "REBUILD",
    "REPAIR",
    "DISCARD",
    "IMPORT",
    "REORGANIZE",
    "EXCHANGE",
    "CONVERT",
];
const NO_BINLOG_KEYWORDS: [&str; 2] = ["NO_WRITE_TO_BINLOG", "LOCAL"];

impl NameWalker<'_, '_> {
    pub(super) fn walk_alter_table(&mut self) {
        while !self.cursor.at_end() {
            let before = self.cursor.index();
            self.walk_alter_clause();
            if !self.cursor.eat_punct(',') && self.cursor.index() == before {
                self.cursor.take();
            }
        }
    }

    fn walk_alter_clause(&mut self) {
        if self.walk_partition_by() {
        } else if self.cursor.eat_word("ADD") {
            let column = self.cursor.eat_word("COLUMN");
            self.item_prefix = "ADD ";
            if self.cursor.is_punct('(') {
                self.item_prefix = "";
                self.walk_definition_list();
                self.walk_attributes();
            } else if !column && self.cursor.eat_word("PARTITION") {
                self.skip_if_exists();
                self.cursor.eat_any_word(&NO_BINLOG_KEYWORDS);
                self.walk_partition_definitions();
            } else if column || !self.cursor.is_words(&["SYSTEM", "VERSIONING"]) {
                self.walk_definition();
            } else {
                self.walk_attributes();
            }
        } else if self.cursor.is_any_word(&["CHANGE", "MODIFY"]) {
            let change = self.cursor.take().is_some_and(|t| t.is_word("CHANGE"));
            self.cursor.eat_word("COLUMN");
            self.skip_if_exists();
            self.eat_name();
            if change {
                self.eat_name();
            }
            self.walk_attributes();
        } else if self.cursor.eat_any_word(&["ALTER", "DROP"]) {
            self.walk_altered_object();
        } else if self.cursor.eat_word("RENAME") {
            if self.cursor.eat_any_word(&["COLUMN", "INDEX", "KEY"]) {
                self.skip_if_exists();
                self.eat_name();
                self.cursor.eat_word("TO");
                self.eat_name();
            }
            self.walk_attributes();
        } else if self.cursor.eat_words(&["ORDER", "BY"]) {
            // Every comma after ORDER BY separates columns, not clauses.
            while !self.cursor.at_end() {
                self.eat_name();
                self.cursor.skip_item();
                self.cursor.take();
            }
        } else if self.cursor.is_any_word(&PARTITION_OPERATIONS)
            && self.cursor.peek_at(1).is_some_and(|t| t.is_word("PARTITION"))
        {
            self.cursor.seek(self.cursor.index() + 2);
            self.walk_partition_names();
        } else {
            if self.cursor.eat_words(&["CONVERT", "TABLE"]) {
                self.skip_table_name();
                if self.cursor.eat_words(&["TO", "PARTITION"]) {
                    self.eat_name();
                }
            }
            self.walk_attributes();
        }
    }

    /// Records the column, key, constraint or partitions that an ALTER or DROP clause names.
    fn walk_altered_object(&mut self) {
        if self.cursor.eat_word("PARTITION") {
            self.skip_if_exists();
            return self.walk_partition_names();
        }
        let other = self.cursor.is_words(&["PRIMARY", "KEY"])
            || self.cursor.is_words(&["SYSTEM", "VERSIONING"])
            || self.cursor.is_words(&["PERIOD", "FOR"]);
        if !other {
            self.cursor.eat_word("FOREIGN");
            self.cursor.eat_any_word(&["COLUMN", "INDEX", "KEY", "CHECK", "CONSTRAINT"]);
            self.skip_if_exists();
            self.eat_name();
        }
        self.walk_attributes();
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
        self.walk_attributes();
    }

    /// Records the names in a PARTITION BY clause, and returns whether the cursor was at such a clause.
    pub(super) fn walk_partition_by(&mut self) -> bool {
        if !self.cursor.eat_words(&["PARTITION", "BY"]) {
            return false;
        }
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
        true
    }

    /// Records the columns of a partitioning function, such as `HASH (expression)` or `RANGE COLUMNS (a, b)`.
    fn walk_partition_function(&mut self) {
        self.cursor.eat_word("LINEAR");
        let names = self.cursor.eat_word("KEY");
        if !names {
            self.cursor.eat_any_word(&["HASH", "RANGE", "LIST"]);
        }
        if self.cursor.eat_word("ALGORITHM") {
            self.cursor.seek(self.cursor.index() + 2);
        }
        if names || self.cursor.eat_word("COLUMNS") {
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
