//! The condition that selects the rows of a table for the target.
//!
//! The source evaluates the condition for the load and the comparisons, and this crate evaluates it for the row images of
//! the binlog. Both must agree on every row at any time, so a condition may not depend on the clock, on a time zone, on
//! the session or on the query's plan. [`RowCondition::bind`] rejects what would.
use std::{fmt::Write as _, ops::Range};

use dm_binlog::Value;

use super::{
    BoundExpression, EvaluationError, ExpressionError,
    function::Function,
    syntax,
    tree::{IsTest, SyntaxKind, SyntaxNode},
};
use crate::{
    lex::{TokenKind, tokenize_or_empty},
    model::{Column, Generated, TableModel, TypeKind},
    quote::{quote_identifier, quote_string},
    row::{RowImage, column_bit},
    sql_mode::SqlMode,
};

/// A deterministic condition whose column names are not yet resolved.
#[derive(Debug, Clone)]
pub struct RowCondition {
    text: String,
    tree: SyntaxNode,
}

/// A condition for the rows of one table definition.
#[derive(Debug, Clone)]
pub struct BoundCondition {
    text: String,
    expression: BoundExpression,
    /// The operands of the outermost logical operators.
    predicates: Vec<Predicate>,
}

#[derive(Debug, Clone)]
struct Predicate {
    /// The predicate's bytes in the text of the condition.
    range: Range<usize>,
    /// The negated predicate. Unlike a bare column or literal, a negation can always be bound.
    negation: BoundExpression,
    /// The columns that the predicate uses, with their positions in a row image.
    columns: Vec<(usize, Column)>,
}

impl RowCondition {
    /// Parses a condition.
    ///
    /// # Errors
    /// Reports the first construct that is unsupported or nondeterministic.
    pub fn parse(text: &str) -> Result<Self, ExpressionError> {
        let tree = syntax::parse(text)?;
        if let Some(now) = tree.nodes().into_iter().find(|node| matches!(node.kind, SyntaxKind::Now(_))) {
            let what = "the current time is nondeterministic: a row would stop matching without any change";
            return Err(ExpressionError { at: now.start, what: what.to_owned() });
        }
        Ok(Self { text: text.to_owned(), tree })
    }

    /// Returns the names of the columns that the condition uses. A name may be repeated.
    pub fn columns(&self) -> Vec<&str> {
        self.tree.nodes().into_iter().filter_map(SyntaxNode::column_name).collect()
    }

    /// Returns the mask of the columns whose change can make a row enter or leave the selection.
    pub fn column_mask(&self, table: &TableModel) -> u64 {
        // The table may have had the column under another name, so any column may be the missing one.
        let bit = |name| table.column_index(name).map_or(!0, column_bit);
        self.columns().into_iter().fold(0, |mask, name| mask | bit(name))
    }

    /// Resolves the columns of the condition in `table`.
    ///
    /// # Errors
    /// Fails if a column does not exist, or if the source's result for a row is not certain.
    pub fn bind(&self, table: &TableModel) -> Result<BoundCondition, ExpressionError> {
        let expression = BoundExpression::new(&self.text, &self.tree, table)?;
        if let Some(local) = expression.timestamp_literals().iter().find(|literal| !literal.is_utc) {
            let has_time = local.time.contains(' ');
            let example = format!("{}{}+00:00", local.time, if has_time { "" } else { " 00:00:00" });
            let what = format!(
                "a comparison with a TIMESTAMP depends on the time zone; add an offset from UTC, as in '{example}'"
            );
            return Err(ExpressionError { at: local.range.start, what });
        }
        for node in self.tree.nodes() {
            if let Some(what) = find_uncertainty(node, table) {
                return Err(ExpressionError { at: node.start, what });
            }
        }

        let mut predicates = Vec::new();
        for node in self.tree.predicates() {
            let negated = SyntaxNode { kind: SyntaxKind::Not(Box::new(node.clone())), ..*node };
            let names = node.nodes().into_iter().filter_map(SyntaxNode::column_name);
            let positions = names.filter_map(|name| table.column_index(name));
            predicates.push(Predicate {
                range: node.start..node.end,
                negation: BoundExpression::new(&self.text, &negated, table)?,
                columns: positions.map(|position| (position, table.columns[position].clone())).collect(),
            });
        }
        Ok(BoundCondition { text: self.text.clone(), expression, predicates })
    }
}

/// Explains why the source's result for this node could differ from the one for a row image.
fn find_uncertainty(node: &SyntaxNode, table: &TableModel) -> Option<String> {
    let column_of = |node: &SyntaxNode| table.column(node.column_name()?);

    if let Some(column) = column_of(node) {
        let name = quote_identifier(&column.name);
        if column.generated == Generated::Virtual {
            return Some(format!(
                "column {name} is virtual, so its value depends on the session that reads it; use the columns \
                 of its expression"
            ));
        }
        if column.ty.labels.iter().any(|label| label.contains(['?', char::REPLACEMENT_CHARACTER])) {
            return Some(format!(
                "the source may print `?` for another character in a member of column {name}"
            ));
        }
    }

    let tested = match &node.kind {
        SyntaxKind::Is { what: IsTest::Null, of, .. } => column_of(of)?,
        SyntaxKind::Call(Function::IsNull, arguments) => column_of(arguments.first()?)?,
        _ => return None,
    };
    let is_date = matches!(tested.ty.kind, TypeKind::Date | TypeKind::DateTime);
    (is_date && !tested.nullable).then(|| {
        let name = quote_identifier(&tested.name);
        format!("column {name} is NOT NULL, and whether its zero date counts as NULL depends on the query")
    })
}

impl BoundCondition {
    /// Returns whether a row matches. A row for which the condition is NULL does not.
    ///
    /// # Errors
    /// Fails if the source's result is not certain. [`Self::source_query`] may then decide.
    pub fn matches(&self, row: RowImage<'_, '_>) -> Result<bool, EvaluationError> {
        self.expression.is_true(row)
    }

    /// Returns the condition for the WHERE clause of a UTC session on the source. It is never NULL.
    pub fn to_sql(&self) -> String {
        self.sql_with(&[])
    }

    /// Returns a SELECT with which the source decides a row that [`Self::matches`] cannot. Its result is `number`, and
    /// whether the row matches. Returns `None` unless only comparisons of text are uncertain.
    ///
    /// The query reads no table, so its result is the same whenever the change is replayed.
    pub fn source_query(&self, number: usize, row: RowImage<'_, '_>) -> Option<String> {
        let mut constants = Vec::new();
        let mut items = Vec::new();
        for predicate in &self.predicates {
            let constant = match predicate.negation.evaluate(row) {
                Ok(Some(true)) => "FALSE",
                Ok(Some(false)) => "TRUE",
                Ok(None) => "NULL",
                Err(_) => {
                    for (position, column) in &predicate.columns {
                        let item = text_item(column, row.get(*position)?.as_ref()?)?;
                        if !items.contains(&item) {
                            items.push(item);
                        }
                    }
                    continue;
                }
            };
            constants.push((predicate.range.clone(), constant));
        }

        if items.is_empty() {
            return None;
        }
        Some(format!(
            "SELECT {number},{} FROM (SELECT {}) AS image",
            self.sql_with(&constants),
            items.join(",")
        ))
    }

    /// Prints the condition without comments, and with `constants` in place of their ranges.
    fn sql_with(&self, constants: &[(Range<usize>, &str)]) -> String {
        let timestamps = self.expression.timestamp_literals();
        let mut sql = String::new();
        let mut previous_end = 0;
        for token in tokenize_or_empty(&self.text, SqlMode::default()) {
            if token.start < previous_end {
                continue;
            }
            if token.start > previous_end {
                sql.push(' ');
            }
            previous_end = token.end;

            if let Some((range, constant)) = constants.iter().find(|(range, _)| range.start == token.start) {
                sql += &format!("({constant})");
                previous_end = range.end;
            } else if matches!(token.kind, TokenKind::Str { .. }) {
                // The introducer makes the literal independent of the session's character set.
                sql += " _utf8mb4";
                // MySQL 5.7 and MariaDB would ignore the offset, so the literal is written in UTC.
                match timestamps.iter().find(|literal| literal.range.contains(&token.start)) {
                    Some(literal) => sql += &quote_string(&literal.time),
                    None => sql += token.text,
                }
            } else {
                sql += token.text;
            }
        }

        // The function hides the condition from the optimiser. A range of an index can select other rows than a
        // comparison of each row, for example if a literal does not fit its column.
        format!("IF({sql},1,0)")
    }
}

/// Returns a select item with the name, the collation and the value of a text column.
fn text_item(column: &Column, value: &Value<'_>) -> Option<String> {
    let literal = match value {
        _ if !column.ty.kind.is_text() => return None,
        Value::Null => "NULL".to_owned(),
        Value::Bytes(bytes) => {
            let mut hex = String::with_capacity(bytes.len() * 2);
            for byte in *bytes {
                write!(hex, "{byte:02X}").ok()?;
            }
            format!("X'{hex}'")
        }
        _ => return None,
    };

    let charset = column.charset.as_deref()?;
    let collation = column.collation.as_deref()?;
    Some(format!(
        "CONVERT({literal} USING {charset}) COLLATE {collation} AS {}",
        quote_identifier(&column.name)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TableDefaults;

    fn bind(text: &str) -> Result<BoundCondition, ExpressionError> {
        let create = "CREATE TABLE t (n INT, name VARCHAR(9) COLLATE latin1_swedish_ci, at TIMESTAMP NULL, \
                      day DATE NOT NULL, twice INT AS (n * 2) VIRTUAL, answer ENUM('?', 'no')) CHARSET latin1";
        let table =
            TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap();
        RowCondition::parse(text)?.bind(&table)
    }

    #[test]
    fn a_condition_that_depends_on_more_than_the_row_is_rejected() {
        for (text, reason) in [
            ("day > CURDATE() - INTERVAL 1 DAY", "the current time is nondeterministic"),
            ("n < RAND()", "nondeterministic"),
            ("at >= '2025-01-01'", "as in '2025-01-01 00:00:00+00:00'"),
            ("n = 1 OR day IS NULL", "zero date"),
            ("ISNULL(day)", "zero date"),
            ("twice = 2", "is virtual"),
            ("answer = 'no'", "in a member of column `answer`"),
            ("tenant = 1", "has no column `tenant`"),
        ] {
            let error = bind(text).unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn the_sql_does_not_depend_on_the_session() {
        let condition = bind("name='é' AND at >= ('2025-01-01 00:00:00+02:00') -- recent").unwrap();
        assert_eq!(
            condition.to_sql(),
            "IF(name= _utf8mb4'é' AND at >= ( _utf8mb4'2024-12-31 22:00:00'),1,0)"
        );
    }

    #[test]
    fn the_source_gets_only_the_uncertain_comparisons() {
        let condition = bind("n AND NOT(n > 5) AND (name < 'b' OR at IS NOT NULL)").unwrap();
        let mut row = [Some(Value::Int(1)), Some(Value::Bytes(b"\xe4")), Some(Value::Null)];
        assert!(condition.matches(&row).is_err());
        assert_eq!(
            condition.source_query(3, &row).unwrap(),
            "SELECT 3,IF((TRUE) AND NOT(FALSE) AND (name <  _utf8mb4'b' OR (FALSE)),1,0) FROM \
             (SELECT CONVERT(X'E4' USING latin1) COLLATE latin1_swedish_ci AS `name`) AS image"
        );

        row[1] = None;
        assert_eq!(condition.source_query(3, &row), None, "the image lacks the column");
    }
}
