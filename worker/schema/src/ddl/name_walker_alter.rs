//! Finds the identifiers in ALTER TABLE clauses and partition definitions.

use super::name_walker::NameWalker;

/// The keywords of the operations that are followed by PARTITION.
const OF_PARTITIONS: [&str; 12] = [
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
const NOT_LOGGED: [&str; 2] = ["NO_WRITE_TO_BINLOG", "LOCAL"];

impl NameWalker<'_, '_> {
    pub(super) fn alter(&mut self) {
        while !self.c.at_end() {
            let before = self.c.index();
            self.specification();
            if !self.c.eat_punct(',') && self.c.index() == before {
                self.c.take();
            }
        }
    }

    fn specification(&mut self) {
        if self.partitioned() {
        } else if self.c.eat_word("ADD") {
            let column = self.c.eat_word("COLUMN");
            self.verb = "ADD ";
            if self.c.is_punct('(') {
                self.verb = "";
                self.items();
                self.definition();
            } else if !column && self.c.eat_word("PARTITION") {
                self.if_exists();
                self.c.eat_any_word(&NOT_LOGGED);
                self.partitions();
            } else if column || !self.c.is_words(&["SYSTEM", "VERSIONING"]) {
                self.item();
            } else {
                self.definition();
            }
        } else if self.c.is_any_word(&["CHANGE", "MODIFY"]) {
            let change = self.c.take().is_some_and(|t| t.is_word("CHANGE"));
            self.c.eat_word("COLUMN");
            self.if_exists();
            self.name();
            if change {
                self.name();
            }
            self.definition();
        } else if self.c.eat_any_word(&["ALTER", "DROP"]) {
            self.named();
        } else if self.c.eat_word("RENAME") {
            if self.c.eat_any_word(&["COLUMN", "INDEX", "KEY"]) {
                self.if_exists();
                self.name();
                self.c.eat_word("TO");
                self.name();
            }
            self.definition();
        } else if self.c.eat_words(&["ORDER", "BY"]) {
            // Every comma after ORDER BY separates columns, not clauses.
            while !self.c.at_end() {
                self.name();
                self.c.skip_item();
                self.c.take();
            }
        } else if self.c.is_any_word(&OF_PARTITIONS)
            && self.c.peek_at(1).is_some_and(|t| t.is_word("PARTITION"))
        {
            self.c.go_to(self.c.index() + 2);
            self.partition_names();
        } else {
            if self.c.eat_words(&["CONVERT", "TABLE"]) {
                self.table();
                if self.c.eat_words(&["TO", "PARTITION"]) {
                    self.name();
                }
            }
            self.definition();
        }
    }

    /// Records the column, key, constraint or partitions that an ALTER or DROP clause names.
    fn named(&mut self) {
        if self.c.eat_word("PARTITION") {
            self.if_exists();
            return self.partition_names();
        }
        let other = self.c.is_words(&["PRIMARY", "KEY"])
            || self.c.is_words(&["SYSTEM", "VERSIONING"])
            || self.c.is_words(&["PERIOD", "FOR"]);
        if !other {
            self.c.eat_word("FOREIGN");
            self.c.eat_any_word(&["COLUMN", "INDEX", "KEY", "CHECK", "CONSTRAINT"]);
            self.if_exists();
            self.name();
        }
        self.definition();
    }

    /// Records a list of partition names, and the names in a following `INTO (...)`.
    fn partition_names(&mut self) {
        self.c.eat_any_word(&NOT_LOGGED);
        if !self.c.eat_word("ALL") && !self.c.is_word("INTO") {
            self.name();
            while self.c.eat_punct(',') {
                self.name();
            }
        }
        if self.c.eat_word("INTO") {
            self.partitions();
        }
        self.definition();
    }

    /// Records the names in a PARTITION BY clause, and returns whether the cursor was at such a clause.
    pub(super) fn partitioned(&mut self) -> bool {
        if !self.c.eat_words(&["PARTITION", "BY"]) {
            return false;
        }
        self.partition_rule();
        while let Some(token) = self.c.peek() {
            if token.is_punct(',') {
                break;
            } else if token.is_punct('(') {
                self.partitions();
            } else if self.c.eat_words(&["SUBPARTITION", "BY"]) {
                self.partition_rule();
            } else {
                self.c.take();
            }
        }
        true
    }

    /// Records the columns of a partitioning function, such as `HASH (expression)` or `RANGE COLUMNS (a, b)`.
    fn partition_rule(&mut self) {
        self.c.eat_word("LINEAR");
        let names = self.c.eat_word("KEY");
        if !names {
            self.c.eat_any_word(&["HASH", "RANGE", "LIST"]);
        }
        if self.c.eat_word("ALGORITHM") {
            self.c.go_to(self.c.index() + 2);
        }
        if names || self.c.eat_word("COLUMNS") {
            self.columns();
        } else {
            self.expression();
        }
    }

    /// Records the partition and subpartition names in `(PARTITION p0 VALUES ..., ...)`.
    fn partitions(&mut self) {
        if !self.c.eat_punct('(') {
            return;
        }
        while let Some(token) = self.c.peek() {
            if self.c.eat_any_word(&["PARTITION", "SUBPARTITION"]) {
                self.name();
            } else if token.is_punct('(') && self.c.peek_at(1).is_some_and(|t| t.is_word("SUBPARTITION")) {
                self.partitions();
            } else if token.is_punct('(') {
                self.c.skip_parens();
            } else {
                self.c.take();
                if token.is_punct(')') {
                    break;
                }
            }
        }
    }
}
