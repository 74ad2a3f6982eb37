//! Adapts an ALTER TABLE that would have a different effect on the target, although both tables have the same
//! definition.

use super::{
    column_parser::{ColumnPosition, parse_column},
    column_tokens::defined_column_tokens,
    table::TableModel,
};
use crate::{
    alter_table::AlterTable,
    lex::{Cursor, Token},
    quote::quote_identifier,
    sql_mode::SqlMode,
};

impl TableModel {
    /// Rewrites a canonical ALTER TABLE for this target table. Returns `None` if no change is needed.
    ///
    /// The load creates the source's implicit foreign key indexes explicitly, so the target does not replace
    /// them by itself and they must be dropped. Set `keep_key_first` if `FIRST` would put a column before the
    /// invisible primary key on the target, but not on the source.
    pub fn adapt_alter_for_target(&self, sql: &str, keep_key_first: bool) -> Option<String> {
        let alter = AlterTable::recognise(sql)?;
        let mut out = sql.to_owned();
        let mut has_changed = false;

        // The text is edited from its end, so that the earlier offsets stay valid.
        if keep_key_first
            && self.has_invisible_key()
            && let Some(key) = self.columns.first()
        {
            let after = format!("AFTER {}", quote_identifier(&key.name));
            for first in first_keywords(sql, alter.tokens()).iter().rev() {
                out.replace_range(first.start..first.end, &after);
                has_changed = true;
            }
        }

        let replaced_keys = self.implicitly_replaced_keys(sql, SqlMode::default()).unwrap_or_default();
        let first_clause = Cursor::at(alter.tokens(), alter.header.end).offset();
        for key in replaced_keys.iter().rev() {
            out.insert_str(first_clause, &format!("DROP KEY {}, ", quote_identifier(key)));
            has_changed = true;
        }

        has_changed.then_some(out)
    }
}

/// Returns the FIRST keywords of the column definitions in a statement.
fn first_keywords<'t, 'a>(sql: &'a str, tokens: &'t [Token<'a>]) -> Vec<&'t Token<'a>> {
    let mut keywords = Vec::new();
    for column in defined_column_tokens(tokens) {
        let mut c = Cursor::at(tokens, column.name);
        let definition = parse_column(sql, &mut c, SqlMode::default());
        if definition.is_ok_and(|definition| definition.position == ColumnPosition::First) {
            keywords.extend(tokens[..c.index()].last());
        }
    }
    keywords
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::TableDefaults;

    fn table(sql: &str) -> TableModel {
        TableModel::parse_create(sql, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
    }

    #[test]
    fn an_index_that_the_source_replaced_implicitly_is_dropped() {
        let table = table("CREATE TABLE t (a INT, b INT, KEY `f` (a), KEY own (b))");
        let again = "ADD CONSTRAINT f FOREIGN KEY (a, b) REFERENCES `d`.`p` (a, b)";
        assert_eq!(
            table.adapt_alter_for_target(&format!("ALTER TABLE `d`.`t` {again}"), true).unwrap(),
            format!("ALTER TABLE `d`.`t` DROP KEY `f`, {again}")
        );
        for same in ["DROP KEY f, ADD KEY f (a, b)", "ADD KEY g (a)", "ADD c INT FIRST", "ADD KEY (a)"] {
            assert_eq!(
                table.adapt_alter_for_target(&format!("ALTER TABLE `d`.`t` {same}"), true),
                None,
                "{same}"
            );
        }
    }

    #[test]
    fn nothing_comes_before_an_invisible_primary_key() {
        let table = table(
            "CREATE TABLE t (my_row_id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY, a INT, b INT)",
        );
        let sql = "ALTER TABLE `d`.`t` ADD first INT FIRST, CHANGE COLUMN a c INT first, ADD KEY (b), MODIFY b INT AFTER first";
        assert_eq!(
            table.adapt_alter_for_target(sql, true).unwrap(),
            "ALTER TABLE `d`.`t` ADD first INT AFTER `my_row_id`, CHANGE COLUMN a c INT AFTER `my_row_id`, ADD KEY (b), \
             MODIFY b INT AFTER first"
        );
        assert_eq!(table.adapt_alter_for_target(sql, false), None);
    }
}
