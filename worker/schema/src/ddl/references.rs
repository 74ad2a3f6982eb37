//! Finds the foreign keys in DDL text. Servers differ in how they interpret `b INT REFERENCES p`.

use super::name_walker::{NameWalker, ReferencesClause};
use crate::lex::tokenize;
use crate::sql_mode::SqlMode;

/// Returns the REFERENCES clauses of a canonical statement, in order.
pub fn references_clauses(sql: &str) -> Vec<ReferencesClause> {
    let Ok(tokens) = tokenize(sql, SqlMode::default()) else { return Vec::new() };
    NameWalker::walk(&tokens).references
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    #[test]
    fn clauses_are_found_with_their_columns() {
        let found = |sql: &str| -> Vec<String> {
            let show = |r: ReferencesClause| {
                let kind = if r.is_inline { "column" } else { "key" };
                let rest = (r.has_parent_columns, r.ends_definition, r.item_prefix);
                format!("{kind} {} [{}] {rest:?}", r.columns.join(","), &sql[r.start..r.end])
            };
            references_clauses(sql).into_iter().map(show).collect()
        };
        assert_eq!(
            found(
                "CREATE TABLE `t` (a INT, b INT REFERENCES `p` ON DELETE SET NULL, FOREIGN KEY k (a, b) REFERENCES `q` (x, y) MATCH FULL)"
            ),
            [
                "column b [REFERENCES `p` ON DELETE SET NULL] (false, true, \"\")",
                "key a,b [REFERENCES `q` (x, y) MATCH FULL] (true, true, \"\")"
            ]
        );
        assert_eq!(
            found(
                "ALTER TABLE `t` ADD a INT REFERENCES `d`.`p` (id) COMMENT 'x', ADD (b INT REFERENCES `p`)"
            ),
            [
                "column a [REFERENCES `d`.`p` (id)] (true, false, \"ADD \")",
                "column b [REFERENCES `p`] (false, true, \"\")"
            ]
        );
    }

    #[test]
    fn removing_a_range_removes_its_table_names() {
        let sql = "CREATE TABLE t (a INT REFERENCES p (id), b INT, FOREIGN KEY (b) REFERENCES q (id))";
        let mut statement = parse(sql, SqlMode::default(), "d").unwrap().remove(0);
        let first = references_clauses(statement.canonical()).remove(0);
        statement.remove_text(first.start..first.end);
        assert_eq!(
            statement.rewrite(|name| crate::TableName::new("e", &name.table)),
            "CREATE TABLE `e`.`t` (a INT , b INT, FOREIGN KEY (b) REFERENCES `e`.`q` (id))"
        );
    }
}
