//! Names in expressions. An expression has operands and what joins them: a word is a name only where an operand is expected.

use super::name_walker::NameWalker;
use crate::lex::TokenKind;

/// After them an operand is still expected.
const BEFORE_OPERANDS: [&str; 11] =
    ["NOT", "CASE", "WHEN", "THEN", "ELSE", "INTERVAL", "BINARY", "BOTH", "LEADING", "TRAILING", "DISTINCT"];
/// Values without parentheses.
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
/// Words between two operands.
const JOINING: [&str; 17] = [
    "AND", "OR", "XOR", "DIV", "MOD", "IN", "LIKE", "RLIKE", "REGEXP", "BETWEEN", "ESCAPE", "WHEN", "THEN",
    "ELSE", "FROM", "FOR", "OF",
];
/// Functions whose first argument is a word of the language.
const OF_UNITS: [&str; 4] = ["EXTRACT", "TIMESTAMPADD", "TIMESTAMPDIFF", "GET_FORMAT"];

impl NameWalker<'_, '_> {
    /// Walks over an expression in parentheses, which is next.
    pub(super) fn operands(&mut self) {
        Operands::new(self).walk();
    }
}

/// Walks over one expression in parentheses.
struct Operands<'n, 't, 'a> {
    names: &'n mut NameWalker<'t, 'a>,
    /// An operand is expected.
    expected: bool,
    depth: usize,
}

impl<'n, 't, 'a> Operands<'n, 't, 'a> {
    fn new(names: &'n mut NameWalker<'t, 'a>) -> Self {
        Self { names, expected: true, depth: 0 }
    }

    /// From "(" to behind its ")".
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

    fn operand(&mut self) {
        let c = &mut self.names.c;
        let next = c.peek_at(1);
        if next.is_some_and(|t| t.is_punct('(')) {
            // A function, or a word such as CASE.
            if c.eat_any_word(&OF_UNITS) {
                c.take();
                c.take();
                (self.depth, self.expected) = (self.depth + 1, false);
            } else {
                c.take();
            }
        } else if c.eat_any_word(&BEFORE_OPERANDS) {
        } else if next.is_some_and(|t| matches!(t.kind, TokenKind::Str { .. })) {
            // DATE '2020-01-01'
            c.take();
        } else if c.eat_any_word(&VALUES) {
            self.expected = false;
        } else {
            self.names.name();
            self.expected = false;
        }
    }

    /// A word behind an operand.
    fn joining(&mut self) {
        let c = &mut self.names.c;
        if c.eat_any_word(&["AS", "USING"]) {
            // A type or character set.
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
            // NOT before IN, END, units of time and such: what follows joins too.
            c.take();
        }
    }
}
