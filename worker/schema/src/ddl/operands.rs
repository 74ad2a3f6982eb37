//! Finds the identifiers in expressions. Operands and operators alternate, and a word is an identifier only
//! where an operand is expected.

use super::name_walker::NameWalker;
use crate::lex::TokenKind;

/// Keywords after which an operand is still expected.
const BEFORE_OPERANDS: [&str; 11] =
    ["NOT", "CASE", "WHEN", "THEN", "ELSE", "INTERVAL", "BINARY", "BOTH", "LEADING", "TRAILING", "DISTINCT"];
/// Keywords that are a complete operand without parentheses.
const VALUES: [&str; 15] = [
    "NULL",
    "TRUE",
    "FALSE",
    "DEFAULT",
    "MAXVALUE",
    "CURRENT_DATE",
    "CURRENT_TIME",
    "CURRENT_TIMESTAMP",
    "CURRENT_USER",
    "CURRENT_ROLE",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "UTC_DATE",
    "UTC_TIME",
    "UTC_TIMESTAMP",
];
/// Keywords that separate two operands.
const JOINING: [&str; 17] = [
    "AND", "OR", "XOR", "DIV", "MOD", "IN", "LIKE", "RLIKE", "REGEXP", "BETWEEN", "ESCAPE", "WHEN", "THEN",
    "ELSE", "FROM", "FOR", "OF",
];
/// Functions whose first argument is a keyword, such as a time unit.
const OF_UNITS: [&str; 4] = ["EXTRACT", "TIMESTAMPADD", "TIMESTAMPDIFF", "GET_FORMAT"];

impl NameWalker<'_, '_> {
    /// Records the identifiers in the parenthesised expression at the cursor.
    pub(super) fn operands(&mut self) {
        Operands::new(self).walk();
    }
}

/// A parser for one parenthesised expression.
struct Operands<'n, 't, 'a> {
    names: &'n mut NameWalker<'t, 'a>,
    expected: bool,
    depth: usize,
}

impl<'n, 't, 'a> Operands<'n, 't, 'a> {
    fn new(names: &'n mut NameWalker<'t, 'a>) -> Self {
        Self { names, expected: true, depth: 0 }
    }

    /// Records the identifiers from the opening parenthesis to the matching closing parenthesis.
    fn walk(mut self) {
        while let Some(token) = self.names.c.peek() {
            match token.kind {
                TokenKind::Word if self.expected => self.operand(),
                TokenKind::Word => self.joining(),
                TokenKind::Punct(c) => {
                    self.names.c.take();
                    match c {
                        '(' => self.depth += 1,
                        ')' => self.depth = self.depth.saturating_sub(1),
                        _ => {}
                    }
                    if self.depth == 0 {
                        return;
                    }
                    self.expected = c != ')';
                }
                kind => {
                    self.names.c.take();
                    self.expected = kind == TokenKind::Introducer;
                }
            }
        }
    }

    /// Consumes a word in the position of an operand, and records it if it is an identifier.
    fn operand(&mut self) {
        let c = &mut self.names.c;
        let next = c.peek_at(1);
        if next.is_some_and(|t| t.is_punct('(')) {
            // The word is a function name or a keyword such as CASE.
            if c.eat_any_word(&OF_UNITS) {
                c.take();
                c.take();
                (self.depth, self.expected) = (self.depth + 1, false);
            } else {
                c.take();
            }
        } else if c.eat_any_word(&BEFORE_OPERANDS) {
        } else if next.is_some_and(|t| matches!(t.kind, TokenKind::Str { .. })) {
            // The word starts a typed literal, such as DATE '2020-01-01'.
            c.take();
        } else if c.eat_any_word(&VALUES) {
            self.expected = false;
        } else {
            self.names.name();
            self.expected = false;
        }
    }

    /// Consumes a keyword that follows an operand, with the arguments that are not operands.
    fn joining(&mut self) {
        let c = &mut self.names.c;
        if c.eat_any_word(&["AS", "USING"]) {
            // A type or character set follows.
            c.skip_item();
        } else if c.eat_word("RETURNING") {
            c.take();
            c.skip_parens();
        } else if c.eat_any_word(&["COLLATE", "ON"]) {
            c.take();
        } else if c.eat_word("IS") {
            c.eat_word("NOT");
            c.take();
        } else if c.eat_any_word(&JOINING) {
            self.expected = true;
        } else {
            // After END, a time unit or the NOT of NOT IN, an operator is still expected.
            c.take();
        }
    }
}
