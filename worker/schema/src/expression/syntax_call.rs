//! Parses arithmetic and function calls.
use crate::lex::Token;

use super::error::ExpressionError;
use super::function::{self, Function};
use super::now::{Now, Unit};
use super::syntax::{Parsed, Parser};
use super::tree::{Arithmetic, Kind, Tree};

impl Parser<'_, '_> {
    pub(super) fn sum(&mut self) -> Parsed {
        let mut left = self.product()?;
        loop {
            let what = match () {
                () if self.c.eat_punct('+') => Arithmetic::Add,
                () if self.c.eat_punct('-') => Arithmetic::Subtract,
                () => return Ok(left),
            };
            if self.c.is_word("INTERVAL") {
                left = self.interval(what == Arithmetic::Subtract, left)?;
                continue;
            }
            let right = self.product()?;
            left = self.arithmetic(what, left, right)?;
        }
    }

    /// Parses `INTERVAL n unit` after `+` or `-`, and adds it to `left`, which must be `NOW()` or
    /// `CURDATE()`.
    fn interval(&mut self, subtract: bool, left: Tree) -> Parsed {
        let fail = |at, what: &str| ExpressionError { at, what: what.to_owned() };
        let at = self.c.offset();
        self.c.take();
        self.count()?;
        let Kind::Now(mut now) = left.kind else {
            return Err(fail(at, "an INTERVAL can only be added to NOW() or CURDATE()"));
        };
        let amount = match self.operand()?.kind {
            Kind::Number(text) | Kind::Text(text) => text.parse::<i32>().ok(),
            _ => None,
        };
        let amount = amount.ok_or_else(|| fail(at, "the value of an INTERVAL must be an integer literal"))?;
        let unit = self.c.take().and_then(|token| Unit::of(token.text));
        let unit = unit.ok_or_else(|| {
            fail(
                at,
                "the unit of an INTERVAL must be SECOND, MINUTE, HOUR, DAY, WEEK, MONTH, QUARTER or YEAR",
            )
        })?;
        now.shifts.push((if subtract { -i64::from(amount) } else { i64::from(amount) }, unit));
        let start = left.start;
        Ok(self.tree(Kind::Now(now), start))
    }

    /// Parses the rest of `NOW()`, `CURDATE()` or a synonym, whose name is already consumed.
    pub(super) fn now(&mut self, name: &Token<'_>) -> Result<Kind, ExpressionError> {
        if self.c.eat_punct('(') {
            // Ignore the precision, because binlog timestamps have no fractional seconds.
            if !self.c.is_punct(')') {
                self.operand()?;
            }
            self.close()?;
        }
        let day = function::now(name.text, true) == Some(true);
        let end = self.tree(Kind::Null, name.start).end;
        Ok(Kind::Now(Now { day, shifts: Vec::new(), start: name.start, end }))
    }

    fn product(&mut self) -> Parsed {
        let mut left = self.operand()?;
        loop {
            let what = match self.c.peek() {
                _ if self.c.eat_punct('*') => Arithmetic::Multiply,
                _ if self.c.eat_punct('%') || self.c.eat_word("MOD") => Arithmetic::Remainder,
                _ if self.c.eat_word("DIV") => Arithmetic::Divide,
                Some(token) if token.is_punct('/') => {
                    let what = "`/` is not supported because the servers round its result; use DIV, or multiply the \
                     other side";
                    return Err(ExpressionError { at: token.start, what: what.to_owned() });
                }
                _ => return Ok(left),
            };
            let right = self.operand()?;
            left = self.arithmetic(what, left, right)?;
        }
    }

    fn arithmetic(&mut self, what: Arithmetic, left: Tree, right: Tree) -> Parsed {
        self.count()?;
        let start = left.start;
        Ok(self.tree(Kind::Arithmetic(what, Box::new(left), Box::new(right)), start))
    }

    pub(super) fn changing(name: &Token<'_>) -> ExpressionError {
        let what = format!("`{}` is nondeterministic, and a filter must depend on the row alone", name.text);
        ExpressionError { at: name.start, what }
    }

    /// Parses the arguments of a function whose name is already consumed.
    pub(super) fn call(&mut self, name: &Token<'_>) -> Result<Kind, ExpressionError> {
        if function::changes(name.text) {
            return Err(Self::changing(name));
        }
        let Some((function, min_arguments, max_arguments)) = Function::of(name.text) else {
            let what = format!("the function `{}` is not supported", name.text);
            return Err(ExpressionError { at: name.start, what });
        };
        self.count()?;
        self.c.eat_punct('(');
        let mut list = vec![self.or()?];
        while self.c.eat_punct(',') {
            list.push(self.or()?);
        }
        self.close()?;
        if (min_arguments..=max_arguments).contains(&list.len()) {
            return Ok(Kind::Call(function, list));
        }
        let what = format!("`{}` with {} arguments is not supported", name.text, list.len());
        Err(ExpressionError { at: name.start, what })
    }
}
