//! Decides whether a statement that the parser does not recognise can run on the target.

use super::statement::DdlStatement;
use crate::lex::{Cursor, TokenKind, tokenize};
use crate::name::TableName;
use crate::sql_mode::SqlMode;

/// The decision for a statement of kind [`super::DdlKind::Unknown`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UnknownDecision {
    /// The statement has the same meaning on the target. Execute its canonical text in its default database.
    PassThrough,
    /// The statement may have a different meaning on the target, for the given reason.
    Stop(String),
}

impl DdlStatement {
    /// Decides whether a statement of unknown kind can run unchanged on the target.
    ///
    /// Its tables are unknown, so every identifier counts as a table in the default database, and every `a.b`
    /// as a qualified table. `is_replicated_unchanged` returns whether a table, or a database if the table is
    /// empty, is replicated under its own name.
    pub fn decide_unknown(
        &self,
        default_schema: &str,
        same_family: bool,
        mut is_replicated_unchanged: impl FnMut(&TableName) -> bool,
    ) -> UnknownDecision {
        if !same_family {
            return UnknownDecision::Stop(
                "the source and the target belong to different server families".to_owned(),
            );
        }
        let Ok(tokens) = tokenize(self.canonical(), SqlMode::default()) else {
            return UnknownDecision::Stop("its text cannot be parsed".to_owned());
        };

        let mut check_name = |name: &TableName| {
            if is_replicated_unchanged(name) {
                None
            } else {
                Some(UnknownDecision::Stop(format!("a rule filters or routes {name}")))
            }
        };
        if !default_schema.is_empty()
            && let Some(stop) = check_name(&TableName::schema_only(default_schema))
        {
            return stop;
        }

        let mut c = Cursor::new(&tokens);
        while let Some(token) = c.take() {
            if !matches!(token.kind, TokenKind::Word | TokenKind::QuotedIdent) {
                continue;
            }
            let Some(name) = token.identifier() else { continue };

            let mut qualified = c.clone();
            let name = match (qualified.eat_punct('.'), qualified.eat_identifier()) {
                (true, Some(table)) => {
                    c = qualified;
                    TableName::new(name, table)
                }
                // Without a default database, an unqualified identifier cannot be a table.
                _ if default_schema.is_empty() => continue,
                _ => TableName::new(default_schema, name),
            };
            if let Some(stop) = check_name(&name) {
                return stop;
            }
        }
        UnknownDecision::PassThrough
    }
}

#[cfg(test)]
mod tests {
    use super::super::{DdlKind, parse};
    use super::*;

    fn decide(sql: &str, schema: &str, same: bool, routed: &str) -> UnknownDecision {
        let statement = parse(sql, SqlMode::from_bits(SqlMode::ANSI_QUOTES), schema).unwrap().remove(0);
        assert_eq!(statement.kind, DdlKind::Unknown, "{sql}");
        statement.decide_unknown(schema, same, |name| format!("{}.{}", name.schema, name.table) != routed)
    }

    #[test]
    fn a_statement_passes_only_if_no_rule_can_affect_it() {
        let pass = UnknownDecision::PassThrough;
        let sql = "CREATE GIZMO g ON \"s\" . t USING 'd.u'";
        assert_eq!(decide(sql, "d", true, "d.other"), pass);
        // A word in a string is not an identifier.
        assert_eq!(decide(sql, "d", true, "d.u"), pass);
        assert_eq!(decide(sql, "", true, "d.g"), pass);
        for (schema, same, routed) in
            [("d", false, ""), ("d", true, "d."), ("d", true, "d.g"), ("d", true, "s.t"), ("", true, "s.t")]
        {
            let decision = decide(sql, schema, same, routed);
            assert!(matches!(decision, UnknownDecision::Stop(_)), "{schema} {same} {routed}");
        }
    }

    #[test]
    fn an_unknown_statement_needs_no_quoting_modes() {
        let mode = SqlMode::from_bits(SqlMode::ANSI_QUOTES | SqlMode::NO_BACKSLASH_ESCAPES);
        let statement = parse("CREATE GIZMO \"g\" AS 'a\\'", mode, "d").unwrap().remove(0);
        assert_eq!(statement.canonical(), "CREATE GIZMO `g` AS 'a\\\\'");
    }
}
