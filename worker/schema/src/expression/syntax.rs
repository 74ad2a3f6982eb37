//! Parses an expression into a syntax tree.
use crate::lex::{Cursor, Token, TokenKind, tokenize};
use crate::sql_mode::SqlMode;

use super::error::ExpressionError;
use super::function;
use super::tree::{ComparisonOp, IsTest, LogicalOp, SyntaxKind, SyntaxNode};

/// Keywords that are not accepted as unquoted column names.
const RESERVED_WORDS: &str = "AND OR XOR NOT IN BETWEEN IS LIKE REGEXP RLIKE DIV MOD CASE WHEN THEN ELSE BINARY INTERVAL \
     EXISTS COLLATE MATCH ESCAPE CURRENT_DATE CURRENT_TIME CURRENT_TIMESTAMP CURRENT_USER \
     CURRENT_ROLE LOCALTIME LOCALTIMESTAMP UTC_DATE UTC_TIME UTC_TIMESTAMP ROW DEFAULT VALUES SELECT \
     ANY ALL SOME UNKNOWN CAST CONVERT IF";
/// The maximum nesting depth of parentheses and NOT.
const MAX_DEPTH: usize = 64;
/// The maximum number of operators and function calls in an expression.
const MAX_OPERATORS: usize = 1000;

/// Parses an expression, which must extend to the end of `text`.
pub(super) fn parse(text: &str) -> Result<SyntaxNode, ExpressionError> {
    let tokens = tokenize(text, SqlMode::default())
        .map_err(|e| ExpressionError { at: e.offset, what: e.what.to_owned() })?;
    let mut parser = Parser { cursor: Cursor::new(&tokens), tokens: &tokens, depth: 0, operators: 0 };
    let tree = parser.parse_or()?;
    match parser.cursor.peek() {
        None => Ok(tree),
        Some(token) => Err(parser.unexpected(token)),
    }
}

pub(super) struct Parser<'t, 'a> {
    pub(super) cursor: Cursor<'t, 'a>,
    tokens: &'t [Token<'a>],
    depth: usize,
    operators: usize,
}

pub(super) type Parsed = Result<SyntaxNode, ExpressionError>;

impl Parser<'_, '_> {
    fn unexpected(&self, token: &Token<'_>) -> ExpressionError {
        ExpressionError { at: token.start, what: format!("`{}` is not supported here", token.text) }
    }

    fn missing(&self, what: &str) -> ExpressionError {
        ExpressionError { at: self.cursor.offset(), what: format!("{what} is missing") }
    }

    /// Builds a syntax node that spans from byte `start` to the last consumed token.
    pub(super) fn finish_node(&self, kind: SyntaxKind, start: usize) -> SyntaxNode {
        let last = self.cursor.index().checked_sub(1).and_then(|i| self.tokens.get(i));
        SyntaxNode { kind, start, end: last.map_or(start, |t| t.end) }
    }

    /// Consumes an operator of two adjacent characters, and returns whether it was present.
    fn eat_punct_pair(&mut self, first: char, second: char) -> bool {
        let adjacent = match (self.cursor.peek(), self.cursor.peek_at(1)) {
            (Some(a), Some(b)) => a.is_punct(first) && b.is_punct(second) && a.end == b.start,
            _ => false,
        };
        if adjacent {
            self.cursor.seek(self.cursor.index() + 2);
        }
        adjacent
    }

    /// Parses a complete subexpression, starting with OR, which has the lowest precedence.
    pub(super) fn parse_or(&mut self) -> Parsed {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(ExpressionError {
                at: self.cursor.offset(),
                what: format!("more than {MAX_DEPTH} levels of parentheses and NOT are not supported"),
            });
        }

        let mut left = self.parse_xor()?;
        while self.cursor.eat_word("OR") || self.eat_punct_pair('|', '|') {
            let right = self.parse_xor()?;
            left = self.logic_node(LogicalOp::Or, left, right)?;
        }
        self.depth -= 1;
        Ok(left)
    }

    fn logic_node(&mut self, logic: LogicalOp, left: SyntaxNode, right: SyntaxNode) -> Parsed {
        self.count_operator()?;
        let start = left.start;
        Ok(self.finish_node(SyntaxKind::Logic(logic, Box::new(left), Box::new(right)), start))
    }

    /// Counts one operator, and fails if the expression has too many.
    pub(super) fn count_operator(&mut self) -> Result<(), ExpressionError> {
        self.operators += 1;
        if self.operators <= MAX_OPERATORS {
            return Ok(());
        }
        let what = format!("more than {MAX_OPERATORS} operators are not supported; use IN");
        Err(ExpressionError { at: self.cursor.offset(), what })
    }

    fn parse_xor(&mut self) -> Parsed {
        let mut left = self.parse_and()?;
        while self.cursor.eat_word("XOR") {
            let right = self.parse_and()?;
            left = self.logic_node(LogicalOp::Xor, left, right)?;
        }
        Ok(left)
    }

    fn parse_and(&mut self) -> Parsed {
        let mut left = self.parse_not()?;
        while self.cursor.eat_word("AND") || self.eat_punct_pair('&', '&') {
            let right = self.parse_not()?;
            left = self.logic_node(LogicalOp::And, left, right)?;
        }
        Ok(left)
    }

    /// Parses a comparison with any number of leading `NOT`s. Unlike `!`, `NOT` has a lower precedence than a
    /// comparison.
    fn parse_not(&mut self) -> Parsed {
        let start = self.cursor.offset();
        let mut nots = 0;
        while self.cursor.eat_word("NOT") {
            nots += 1;
        }
        if nots > MAX_DEPTH {
            return Err(ExpressionError { at: start, what: "too many consecutive NOT operators".to_owned() });
        }

        let mut tree = self.parse_comparison()?;
        for _ in 0..nots {
            tree = self.finish_node(SyntaxKind::Not(Box::new(tree)), start);
        }
        Ok(tree)
    }

    fn parse_comparison(&mut self) -> Parsed {
        let mut left = self.parse_predicate()?;
        loop {
            let start = left.start;
            if let Some(op) = self.eat_comparison_operator() {
                let right = self.parse_predicate()?;
                self.count_operator()?;
                left = self.finish_node(SyntaxKind::Compare(op, Box::new(left), Box::new(right)), start);
            } else if self.cursor.eat_word("IS") {
                self.count_operator()?;
                let not = self.cursor.eat_word("NOT");
                let what = if self.cursor.eat_word("NULL") || self.cursor.eat_word("UNKNOWN") {
                    IsTest::Null
                } else if self.cursor.eat_word("TRUE") {
                    IsTest::True
                } else if self.cursor.eat_word("FALSE") {
                    IsTest::False
                } else {
                    return Err(self.missing("NULL, TRUE or FALSE"));
                };
                left = self.finish_node(SyntaxKind::Is { what, not, of: Box::new(left) }, start);
                if what != IsTest::Null {
                    return Ok(left);
                }
            } else {
                return Ok(left);
            }
        }
    }

    fn eat_comparison_operator(&mut self) -> Option<ComparisonOp> {
        let third_closes_arrow = match (self.cursor.peek_at(1), self.cursor.peek_at(2)) {
            (Some(second), Some(third)) => third.is_punct('>') && third.start == second.end,
            _ => false,
        };
        if third_closes_arrow && self.eat_punct_pair('<', '=') {
            self.cursor.take();
            return Some(ComparisonOp::NullSafe);
        }

        // The checks of the second token exclude the shifts `<<` and `>>`, which are not comparisons.
        if self.eat_punct_pair('<', '=') {
            Some(ComparisonOp::LessEqual)
        } else if self.eat_punct_pair('<', '>') || self.eat_punct_pair('!', '=') {
            Some(ComparisonOp::NotEqual)
        } else if self.eat_punct_pair('>', '=') {
            Some(ComparisonOp::GreaterEqual)
        } else if !self.second_token_is('<') && self.cursor.eat_punct('<') {
            Some(ComparisonOp::Less)
        } else if !self.second_token_is('>') && self.cursor.eat_punct('>') {
            Some(ComparisonOp::Greater)
        } else if self.cursor.eat_punct('=') {
            Some(ComparisonOp::Equal)
        } else {
            None
        }
    }

    fn second_token_is(&self, c: char) -> bool {
        self.cursor.peek_at(1).is_some_and(|t| t.is_punct(c))
    }

    /// Parses an arithmetic expression with an optional `[NOT] IN`, `LIKE` or `BETWEEN`.
    fn parse_predicate(&mut self) -> Parsed {
        let of = self.parse_sum()?;
        let start = of.start;
        let is_negatable =
            |token: &Token<'_>| token.is_word("IN") || token.is_word("BETWEEN") || token.is_word("LIKE");
        let not = self.cursor.peek_at(1).is_some_and(is_negatable) && self.cursor.eat_word("NOT");
        let of = Box::new(of);

        if self.cursor.eat_word("IN") {
            if !self.cursor.eat_punct('(') {
                return Err(self.missing("`(`"));
            }
            let mut list = vec![self.parse_operand()?];
            while self.cursor.eat_punct(',') {
                list.push(self.parse_operand()?);
            }
            self.expect_closing_paren()?;
            return Ok(self.finish_node(SyntaxKind::In { not, of, list }, start));
        }

        if self.cursor.eat_word("LIKE") {
            self.count_operator()?;
            let pattern = self.parse_pattern()?;
            let escape = if self.cursor.eat_word("ESCAPE") { self.parse_escape()? } else { '\\' };
            return Ok(self.finish_node(SyntaxKind::Like { not, of, pattern, escape }, start));
        }

        if self.cursor.eat_word("BETWEEN") {
            let low = Box::new(self.parse_sum()?);
            if !self.cursor.eat_word("AND") {
                return Err(self.missing("AND"));
            }
            let high = Box::new(self.parse_sum()?);
            return Ok(self.finish_node(SyntaxKind::Between { not, of, low, high }, start));
        }
        Ok(*of)
    }

    /// Parses the string literal after LIKE or ESCAPE.
    fn parse_pattern(&mut self) -> Result<String, ExpressionError> {
        match self.parse_operand()? {
            SyntaxNode { kind: SyntaxKind::Text(text), .. } => Ok(text),
            other => Err(ExpressionError {
                at: other.start,
                what: "LIKE and ESCAPE require a string literal".to_owned(),
            }),
        }
    }

    /// Parses the ESCAPE character, which must not be a wildcard. An empty string is rejected because the
    /// servers treat it differently.
    fn parse_escape(&mut self) -> Result<char, ExpressionError> {
        let at = self.cursor.offset();
        let text = self.parse_pattern()?;
        let mut chars = text.chars();
        match (chars.next(), chars.next()) {
            (Some(c), None) if c.is_ascii() && !matches!(c, '%' | '_') => Ok(c),
            _ => Err(ExpressionError {
                at,
                what: "ESCAPE takes one ASCII character other than % and _".to_owned(),
            }),
        }
    }

    pub(super) fn expect_closing_paren(&mut self) -> Result<(), ExpressionError> {
        if self.cursor.eat_punct(')') {
            return Ok(());
        }
        match self.cursor.peek() {
            Some(token) => Err(self.unexpected(token)),
            None => Err(self.missing("`)`")),
        }
    }

    /// Parses a column, a literal, a function call, a unary operation or a parenthesised expression.
    pub(super) fn parse_operand(&mut self) -> Parsed {
        let Some(token) = self.cursor.take() else { return Err(self.missing("a column or literal")) };
        let start = token.start;
        let kind = match token.kind {
            TokenKind::Punct('(') => {
                let inner = self.parse_or()?;
                self.expect_closing_paren()?;
                inner.kind
            }
            TokenKind::Punct('!') => {
                self.depth += 1;
                if self.depth > MAX_DEPTH {
                    return Err(self.unexpected(token));
                }
                let of = self.parse_operand()?;
                self.depth -= 1;
                SyntaxKind::Not(Box::new(of))
            }
            TokenKind::Punct('-') => match self.cursor.peek() {
                Some(number) if number.kind == TokenKind::Number => {
                    let number = format!("-{}", number.text);
                    self.cursor.take();
                    SyntaxKind::Number(number)
                }
                Some(_) if self.depth < MAX_DEPTH => {
                    self.depth += 1;
                    let of = self.parse_operand()?;
                    self.depth -= 1;
                    SyntaxKind::Minus(Box::new(of))
                }
                _ => return Err(self.unexpected(token)),
            },
            TokenKind::Hex | TokenKind::Bit => SyntaxKind::Binary(token.text.to_owned()),
            TokenKind::Number => SyntaxKind::Number(token.text.to_owned()),
            TokenKind::Str { .. } if token.text.starts_with(['\'', '"']) => {
                SyntaxKind::Text(token.string_value().unwrap_or_default().into_owned())
            }
            TokenKind::Word if token.is_word("NULL") => SyntaxKind::Null,
            TokenKind::Word if token.is_word("TRUE") => SyntaxKind::Bool(true),
            TokenKind::Word if token.is_word("FALSE") => SyntaxKind::Bool(false),
            TokenKind::Word
                if function::current_time_is_date_only(token.text, self.cursor.is_punct('(')).is_some() =>
            {
                self.parse_now(token)?
            }
            TokenKind::Word if self.cursor.is_punct('(') => self.parse_call(token)?,
            TokenKind::Word if function::is_nondeterministic(token.text) => {
                return Err(Self::nondeterministic_error(token));
            }
            TokenKind::Word if RESERVED_WORDS.split(' ').any(|w| token.is_word(w)) => {
                return Err(self.unexpected(token));
            }
            TokenKind::Word | TokenKind::QuotedIdent => {
                SyntaxKind::Column(token.identifier().unwrap_or_default().into_owned())
            }
            _ => return Err(self.unexpected(token)),
        };
        Ok(self.finish_node(kind, start))
    }
}
