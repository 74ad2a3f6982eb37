//! Finds the identifiers in expressions. Operands and operators alternate, and a word is an identifier only
//! where an operand is expected.

use super::name_walker::NameWalker;
use crate::lex::TokenKind;

/// Keywords after which an operand is still expected.
const PREFIX_KEYWORDS: [&str; 11] =
    ["NOT", "CASE", "WHEN", "THEN", "ELSE", "INTERVAL", "BINARY", "BOTH", "LEADING", "TRAILING", "DISTINCT"];
/// Keywords that are a complete operand without parentheses.
const VALUE_KEYWORDS: [&str; 15] = [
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
const INFIX_KEYWORDS: [&str; 17] = [
    "AND", "OR", "XOR", "DIV", "MOD", "IN", "LIKE", "RLIKE", "REGEXP", "BETWEEN", "ESCAPE", "WHEN", "THEN",
    "ELSE", "FROM", "FOR", "OF",
];
/// Functions whose first argument is a keyword, such as a time unit.
const KEYWORD_ARGUMENT_FUNCTIONS: [&str; 4] = ["EXTRACT", "TIMESTAMPADD", "TIMESTAMPDIFF", "GET_FORMAT"];

impl NameWalker<'_, '_> {
    /// Records the identifiers in the parenthesised expression at the cursor.
    pub(super) fn walk_operands(&mut self) {
        ExpressionWalker::new(self).walk();
    }
}

/// A parser for one parenthesised expression.
struct ExpressionWalker<'n, 't, 'a> {
    names: &'n mut NameWalker<'t, 'a>,
    expects_operand: bool,
    depth: usize,
}

impl<'n, 't, 'a> ExpressionWalker<'n, 't, 'a> {
    fn new(names: &'n mut NameWalker<'t, 'a>) -> Self {
        Self { names, expects_operand: true, depth: 0 }
    }

    /// Records the identifiers from the opening parenthesis to the matching closing parenthesis.
    fn walk(mut self) {
        while let Some(token) = self.names.cursor.peek() {
            match token.kind {
                TokenKind::Word if self.expects_operand => self.eat_operand(),
                TokenKind::Word => self.eat_operator(),
                TokenKind::Punct(c) => {
                    self.names.cursor.take();
                    match c {
                        '(' => self.depth += 1,
                        ')' => self.depth = self.depth.saturating_sub(1),
                        _ => {}
                    }
                    if self.depth == 0 {
                        return;
                    }
                    self.expects_operand = c != ')';
                }
                kind => {
                    self.names.cursor.take();
                    self.expects_operand = kind == TokenKind::Introducer;
                }
            }
        }
    }

    /// Consumes a word in the position of an operand, and records it if it is an identifier.
    fn eat_operand(&mut self) {
        let c = &mut self.names.cursor;
        let next = c.peek_at(1);
        if next.is_some_and(|t| t.is_punct('(')) {
            // The word is a function name or a keyword such as CASE.
            if c.eat_any_word(&KEYWORD_ARGUMENT_FUNCTIONS) {
                c.take();
                c.take();
                self.depth += 1;
                self.expects_operand = false;
            } else {
                c.take();
            }
        } else if c.eat_any_word(&PREFIX_KEYWORDS) {
            // The operand itself is still to come.
        } else if next.is_some_and(|t| matches!(t.kind, TokenKind::Str { .. })) {
            // The word starts a typed literal, such as DATE '2020-01-01'.
            c.take();
        } else if c.eat_any_word(&VALUE_KEYWORDS) {
            self.expects_operand = false;
        } else {
            self.names.eat_name();
            self.expects_operand = false;
        }
    }

    /// Consumes a keyword that follows an operand, with the arguments that are not operands.
    fn eat_operator(&mut self) {
        let c = &mut self.names.cursor;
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
        } else if c.eat_any_word(&INFIX_KEYWORDS) {
            self.expects_operand = true;
        } else {
            // After END, a time unit or the NOT of NOT IN, an operator is still expected.
            c.take();
        }
    }
}
