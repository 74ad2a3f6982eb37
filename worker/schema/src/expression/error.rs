//! The errors of parsing, binding and evaluating an expression.

/// The reason why an expression is invalid or unsupported.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("at byte {at}: {what}")]
pub struct ExpressionError {
    /// The byte offset in the expression.
    pub at: usize,
    /// The description of the error.
    pub what: String,
}

/// The reason why an expression cannot be evaluated for a row exactly as on the source.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot evaluate `{part}` exactly as the source would: {why}")]
pub struct EvaluationError {
    /// The text of the subexpression that failed.
    pub part: String,
    /// The reason for the failure.
    pub why: &'static str,
}
