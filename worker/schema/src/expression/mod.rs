//! Evaluates the expressions of row filters, a subset of SQL, exactly as the source would.
//!
//! An [`Expression`] is parsed once, [bound](Expression::bind) to a table definition, and then evaluated for
//! each row image. A result that is not certain, such as the order of 'é' and 'f' under a `_ci` collation, is
//! an error rather than a guess.
//!
//! `syntax` parses the text into the tree of `tree`. `bind` resolves its columns and checks its types (`operand`), which
//! gives a tree of `node`s. These evaluate a row's values, each converted to a `scalar`.

mod arithmetic;
mod bind;
mod bind_call;
mod bind_literal;
mod bind_number;
mod bind_same_type;
mod call;
mod condition;
mod error;
mod function;
mod like;
mod node;
mod now;
mod number;
mod operand;
mod operation;
mod scalar;
mod syntax;
mod syntax_call;
mod temporal;
#[cfg(test)]
mod tests;
mod text;
mod tree;

pub use bind::BoundExpression;
pub use condition::{BoundCondition, RowCondition};
pub use error::{EvaluationError, ExpressionError};

use crate::model::TableModel;

/// The supported syntax, for error messages.
pub const SUPPORTED_EXPRESSIONS: &str = "columns, numbers, strings, NULL, TRUE, FALSE, = <> != < <= > >= <=>, AND, OR, XOR, NOT, IS [NOT] \
     NULL/TRUE/FALSE, [NOT] IN (literals), [NOT] BETWEEN literal AND literal, [NOT] LIKE 'pattern' [ESCAPE 'c'], parentheses, + - * DIV % MOD, and the functions ABS, CEIL, CHAR_LENGTH, COALESCE, CONCAT, DATE, DAY, FLOOR, \
     GREATEST, HOUR, IF, IFNULL, ISNULL, LEAST, LEFT, LENGTH, LOWER, LTRIM, MINUTE, MOD, MONTH, NOW() [+- INTERVAL n unit], NULLIF, RIGHT, ROUND, RTRIM, SECOND, \
     SUBSTRING, TRIM, UPPER, YEAR";

/// A parsed expression whose column names are not yet resolved.
#[derive(Debug, Clone, PartialEq)]
pub struct Expression {
    text: String,
    tree: tree::SyntaxNode,
}

impl Expression {
    /// Parses an expression.
    ///
    /// # Errors
    /// Reports the first unsupported construct and its position.
    pub fn parse(text: &str) -> Result<Self, ExpressionError> {
        Ok(Self { text: text.to_owned(), tree: syntax::parse(text)? })
    }

    /// Resolves the columns of the expression in `table` and checks their types.
    ///
    /// # Errors
    /// Fails if a column does not exist, or if operands cannot be compared exactly as on the source.
    pub fn bind(&self, table: &TableModel) -> Result<BoundExpression, ExpressionError> {
        BoundExpression::new(&self.text, &self.tree, table)
    }
}
