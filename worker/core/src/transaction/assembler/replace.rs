//! Recognises the UPDATE events that MariaDB logs for a REPLACE.
//!
//! With `binlog_row_image` MINIMAL or NOBLOB, such an event omits the columns that the REPLACE has reset to their
//! defaults. Only the statement's text, in the preceding ANNOTATE_ROWS event, distinguishes it from an UPDATE.
use dm_binlog::{RowsEvent, RowsKind};
use dm_schema::{
    SqlMode,
    lex::{Cursor, tokenize, without_set_statement},
};

/// The table's name is expected within this many bytes of the statement.
const MAX_HEAD_BYTES: usize = 2048;

/// The beginning of the statement whose row events are being read.
#[derive(Default)]
pub(super) struct Annotation(Vec<u8>);

impl Annotation {
    pub(super) fn set(&mut self, statement: &[u8]) {
        self.0.clear();
        self.0.extend_from_slice(&statement[..statement.len().min(MAX_HEAD_BYTES)]);
    }

    /// Returns whether `rows` is an UPDATE event of a REPLACE, which has reset the columns that the after
    /// images omit to their defaults. Clears the annotation at the statement's last event, because the next
    /// statement may have none.
    pub(super) fn resets_omitted(&mut self, rows: &RowsEvent<'_>) -> bool {
        let is_partial =
            rows.kind == RowsKind::Update && rows.columns_after.as_ref().is_some_and(|set| !set.is_full());
        // A trigger of the replaced table can update other tables under the same annotation, so the table's name must
        // match too.
        let resets = is_partial
            && replaced_table(&self.0)
                .is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(&rows.table.table));

        if rows.ends_statement() {
            self.0.clear();
        }
        resets
    }
}

/// Returns the table of a REPLACE, or of a LOAD DATA with the REPLACE option, without its database.
fn replaced_table(head: &[u8]) -> Option<String> {
    // Most statements lack the keyword, and need not be tokenized.
    const KEYWORD: &[u8] = b"REPLACE";
    if !head.windows(KEYWORD.len()).any(|word| word.eq_ignore_ascii_case(KEYWORD)) {
        return None;
    }

    let head = String::from_utf8_lossy(head);
    // The head can end inside a literal or a comment, so it is shortened until it consists of complete tokens.
    let openings = head.rmatch_indices(['\'', '"', '`', '/']).map(|(at, _)| at);
    let mut ends = std::iter::once(head.len()).chain(openings);
    let tokens = ends.find_map(|end| tokenize(&head[..end], SqlMode::default()).ok())?;

    let mut c = Cursor::new(without_set_statement(&tokens));
    if c.eat_word("LOAD") {
        while !c.is_any_word(&["REPLACE", "INTO"]) {
            c.take()?;
        }
    }
    if !c.eat_word("REPLACE") {
        return None;
    }

    while c.eat_any_word(&["LOW_PRIORITY", "DELAYED", "INTO", "TABLE"]) {}
    let mut name = c.take()?;
    if c.eat_punct('.') {
        name = c.take()?;
    }
    // With ANSI_QUOTES, a name can look like a string.
    name.identifier().or_else(|| name.string_value()).map(String::from)
}

#[cfg(test)]
mod tests {
    use super::replaced_table;

    #[test]
    fn only_a_replacing_statement_names_a_table() {
        for (statement, expected) in [
            ("/* it's */ replace low_priority `d`.`t` set a = 'truncat", Some("t")),
            ("SET STATEMENT sql_mode = '' FOR REPLACE INTO \"t\" VALUES (1)", Some("t")),
            ("LOAD DATA LOCAL INFILE '/f' REPLACE INTO TABLE t (a)", Some("t")),
            ("LOAD DATA INFILE 'f' INTO TABLE t SET a = REPLACE(a, 'x', 'y')", None),
            ("UPDATE t SET a = REPLACE(a, 'x', 'y')", None),
        ] {
            assert_eq!(replaced_table(statement.as_bytes()).as_deref(), expected, "{statement}");
        }
    }
}
