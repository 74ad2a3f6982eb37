//! Adapts an ALTER TABLE that would have a different effect on the target, although both tables have the same
//! definition.

use super::{
    alter::skip_alter_header,
    column_parser::{ColumnPosition, parse_column},
    column_tokens::defined_column_tokens,
    table::TableModel,
};
use crate::{
    lex::{Cursor, Token, tokenize},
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
        let tokens = tokenize(sql, SqlMode::default()).ok()?;
        let mut c = Cursor::new(&tokens);
        skip_alter_header(&mut c).ok()?;
        let start = c.offset();
        let replaced_keys = self.implicitly_replaced_keys(sql, SqlMode::default()).unwrap_or_default();
        let drops: String =
            replaced_keys.iter().map(|key| format!("DROP KEY {}, ", quote_identifier(key))).collect();
        let mut changes = vec![(start, start, drops)];
        if let Some(key) = self.columns.first().filter(|_| keep_key_first && self.has_invisible_key()) {
            let after = format!("AFTER {}", quote_identifier(&key.name));
            changes.extend(first_keywords(sql, &tokens).map(|first| (first.start, first.end, after.clone())));
        }
        changes.retain(|(_, _, text)| !text.is_empty());
        if changes.is_empty() {
            return None;
        }
        let mut out = sql.to_owned();
        for (from, to, text) in changes.iter().rev() {
            out.replace_range(*from..*to, text);
        }
        Some(out)
    }
}

/// Returns the FIRST keywords of the column definitions in a statement.
fn first_keywords<'t, 'a>(sql: &'a str, tokens: &'t [Token<'a>]) -> impl Iterator<Item = &'t Token<'a>> {
    defined_column_tokens(tokens).into_iter().filter_map(move |at| {
        let mut c = Cursor::new(tokens);
        c.seek(at);
        let definition = parse_column(sql, &mut c, SqlMode::default()).ok()?;
        (definition.position == ColumnPosition::First)
            .then(|| tokens.get(c.index().checked_sub(1)?))
            .flatten()
    })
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
