//! Parses arithmetic and function calls.
use crate::lex::Token;

use super::error::ExpressionError;
use super::function::{self, Function};
use super::now::{IntervalUnit, Now};
use super::syntax::{Parsed, Parser};
use super::tree::{ArithmeticOp, SyntaxKind, SyntaxNode};

impl Parser<'_, '_> {
    pub(super) fn parse_sum(&mut self) -> Parsed {
        let mut left = self.parse_product()?;
        loop {
            let operator = if self.cursor.eat_punct('+') {
                ArithmeticOp::Add
            } else if self.cursor.eat_punct('-') {
                ArithmeticOp::Subtract
            } else {
                return Ok(left);
            };

            if self.cursor.is_word("INTERVAL") {
                left = self.parse_interval(operator, left)?;
                continue;
            }
            let right = self.parse_product()?;
            left = self.arithmetic_node(operator, left, right)?;
        }
    }

    /// Parses `INTERVAL n unit` after `+` or `-`, and adds it to `left`, which must be `NOW()` or
    /// `CURDATE()`.
    fn parse_interval(&mut self, operator: ArithmeticOp, left: SyntaxNode) -> Parsed {
        let fail = |at, what: &str| ExpressionError { at, what: what.to_owned() };
        let at = self.cursor.offset();
        self.cursor.take();
        self.count_operator()?;
        let SyntaxKind::Now(mut now) = left.kind else {
            return Err(fail(at, "an INTERVAL can only be added to NOW() or CURDATE()"));
        };

        let amount = match self.parse_operand()?.kind {
            SyntaxKind::Number(text) | SyntaxKind::Text(text) => text.parse::<i32>().ok(),
            _ => None,
        };
        let amount = amount.ok_or_else(|| fail(at, "the value of an INTERVAL must be an integer literal"))?;

        let unit = self.cursor.take().and_then(|token| IntervalUnit::from_name(token.text));
        let unit = unit.ok_or_else(|| {
            fail(
                at,
                "the unit of an INTERVAL must be SECOND, MINUTE, HOUR, DAY, WEEK, MONTH, QUARTER or YEAR",
            )
        })?;

        let sign = if operator == ArithmeticOp::Subtract { -1 } else { 1 };
        now.intervals.push((sign * i64::from(amount), unit));
        let start = left.start;
        Ok(self.finish_node(SyntaxKind::Now(now), start))
    }

    /// Parses the rest of `NOW()`, `CURDATE()` or a synonym, whose name is already consumed.
    pub(super) fn parse_now(&mut self, name: &Token<'_>) -> Result<SyntaxKind, ExpressionError> {
        if self.cursor.eat_punct('(') {
            // Ignore the precision, because binlog timestamps have no fractional seconds.
            if !self.cursor.is_punct(')') {
                self.parse_operand()?;
            }
            self.expect_closing_paren()?;
        }

        let date_only = function::current_time_is_date_only(name.text, true) == Some(true);
        let end = self.finish_node(SyntaxKind::Null, name.start).end;
        Ok(SyntaxKind::Now(Now { date_only, intervals: Vec::new(), start: name.start, end }))
    }

    fn parse_product(&mut self) -> Parsed {
        let mut left = self.parse_operand()?;
        loop {
            let operator = if self.cursor.eat_punct('*') {
                ArithmeticOp::Multiply
            } else if self.cursor.eat_punct('%') || self.cursor.eat_word("MOD") {
                ArithmeticOp::Remainder
            } else if self.cursor.eat_word("DIV") {
                ArithmeticOp::Divide
            } else if let Some(token) = self.cursor.peek()
                && token.is_punct('/')
            {
                let what = "`/` is not supported because the servers round its result; use DIV, or multiply the \
                            other side";
                return Err(ExpressionError { at: token.start, what: what.to_owned() });
            } else {
                return Ok(left);
            };

            let right = self.parse_operand()?;
            left = self.arithmetic_node(operator, left, right)?;
        }
    }

    fn arithmetic_node(&mut self, operator: ArithmeticOp, left: SyntaxNode, right: SyntaxNode) -> Parsed {
        self.count_operator()?;
        let start = left.start;
        Ok(self.finish_node(SyntaxKind::Arithmetic(operator, Box::new(left), Box::new(right)), start))
    }

    pub(super) fn nondeterministic_error(name: &Token<'_>) -> ExpressionError {
        let what = format!("`{}` is nondeterministic, and a filter must depend on the row alone", name.text);
        ExpressionError { at: name.start, what }
    }

    /// Parses the arguments of a function whose name is already consumed.
    pub(super) fn parse_call(&mut self, name: &Token<'_>) -> Result<SyntaxKind, ExpressionError> {
        if function::is_nondeterministic(name.text) {
            return Err(Self::nondeterministic_error(name));
        }
        let Some((function, min_arguments, max_arguments)) = Function::from_name(name.text) else {
            let what = format!("the function `{}` is not supported", name.text);
            return Err(ExpressionError { at: name.start, what });
        };

        self.count_operator()?;
        self.cursor.eat_punct('(');
        let mut list = vec![self.parse_or()?];
        while self.cursor.eat_punct(',') {
            list.push(self.parse_or()?);
        }
        self.expect_closing_paren()?;

        if (min_arguments..=max_arguments).contains(&list.len()) {
            return Ok(SyntaxKind::Call(function, list));
        }
        let what = format!("`{}` with {} arguments is not supported", name.text, list.len());
        Err(ExpressionError { at: name.start, what })
    }
}
