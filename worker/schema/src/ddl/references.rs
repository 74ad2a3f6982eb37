//! Finds the foreign keys in DDL text. Servers differ in how they interpret `b INT REFERENCES p`.

use super::name_walker::{NameWalker, Reference};
use crate::lex::tokenize;
use crate::sql_mode::SqlMode;

/// Returns the REFERENCES clauses of a canonical statement, in order.
pub fn references(sql: &str) -> Vec<Reference> {
    let Ok(tokens) = tokenize(sql, SqlMode::default()) else { return Vec::new() };
    let mut names = NameWalker::new(&tokens);
    names.statement();
    names.references
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    #[test]
    fn clauses_are_found_with_their_columns() {
        let found = |sql: &str| -> Vec<String> {
            let show = |r: Reference| {
                let kind = if r.of_column { "column" } else { "key" };
                let rest = (r.named, r.last, r.verb);
                format!("{kind} {} [{}] {rest:?}", r.columns.join(","), &sql[r.start..r.end])
            };
            references(sql).into_iter().map(show).collect()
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
        let first = references(statement.canonical()).remove(0);
        statement.cut(first.start..first.end);
        assert_eq!(
            statement.rewrite(|name| crate::TableName::new("e", &name.table)),
            "CREATE TABLE `e`.`t` (a INT , b INT, FOREIGN KEY (b) REFERENCES `e`.`q` (id))"
        );
    }
}
