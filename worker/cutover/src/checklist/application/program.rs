//! Extracts statements that a server can prepare from the body of a stored program.
//!
//! A server resolves the names in a program only when it runs. Here, each variable becomes a placeholder, and each
//! expression of a flow control statement becomes a SELECT.
use std::collections::BTreeSet;

use dm_schema::lex::{Cursor, Token};

use super::text::{find_outside, is_any, join};

/// Returns the statements in the tokens that follow a program's name.
pub(super) fn extract_statements(tokens: &[Token<'_>]) -> Vec<String> {
    let mut extractor = Extractor::default();
    let body = extractor.skip_header(tokens);
    for mut rest in body.split(|token| token.is_punct(';')) {
        while !rest.is_empty() {
            rest = &rest[extractor.take_next(rest)..];
        }
    }
    extractor.statements
}

#[derive(Default)]
struct Extractor {
    /// The lower-case names of the parameters and of the variables so far.
    variables: BTreeSet<String>,
    statements: Vec<String>,
}

impl Extractor {
    /// Declares the parameters, and skips the return type or the schedule.
    fn skip_header<'t, 'a>(&mut self, tokens: &'t [Token<'a>]) -> &'t [Token<'a>] {
        let mut c = Cursor::new(tokens);
        // An event has a schedule instead of parameters.
        if c.is_word("ON") {
            return &tokens[find_outside(tokens, &["DO"]).map_or(0, |at| at + 1)..];
        }

        let mut has_parameter = c.eat_punct('(');
        while has_parameter {
            c.eat_any_word(&["IN", "OUT", "INOUT"]);
            self.variables.extend(c.eat_identifier().map(|name| name.to_lowercase()));
            c.skip_item();
            has_parameter = c.eat_punct(',');
        }

        if c.eat_punct(')') && c.eat_word("RETURNS") {
            c.take();
            c.skip_parens();
        }
        &tokens[c.index()..]
    }

    /// Handles the construct at the start of `tokens`, which end before a semicolon. Returns its number of tokens.
    fn take_next(&mut self, tokens: &[Token<'_>]) -> usize {
        let rest = &tokens[1..];
        let mut take_condition = |end: &str| {
            let length = find_outside(rest, &[end]).unwrap_or(rest.len());
            self.add("SELECT ", &rest[..length]);
            length + 1
        };

        match tokens[0].text.to_ascii_uppercase().as_str() {
            "IF" | "ELSEIF" | "WHEN" => return take_condition("THEN"),
            "CASE" => return take_condition("WHEN"),
            "UNTIL" => return take_condition("END"),
            "WHILE" => return (take_condition("DO") + 1).min(tokens.len()),
            // Only `DECLARE name CURSOR` or `DECLARE action HANDLER` is skipped, so that the statement of the cursor or
            // the handler is extracted next.
            "DECLARE" if rest.get(1).is_some_and(|kind| is_any(kind, &["CURSOR", "HANDLER"])) => return 3,
            "DECLARE" => self.declare(rest),
            "RETURN" | "DO" => self.add("SELECT ", rest),
            "SET" => self
                .add("SELECT ", &Vec::from_iter(rest.iter().copied().filter(|token| !token.is_punct(':')))),
            "SELECT" | "WITH" | "(" => self.add("", &without_into(tokens)),
            "INSERT" | "REPLACE" | "UPDATE" | "DELETE" | "CALL" => self.add("", tokens),
            "CREATE" => return find_outside(tokens, &["SELECT"]).unwrap_or(tokens.len()),
            "END" | "DROP" | "ALTER" | "SIGNAL" | "RESIGNAL" | "GRANT" | "REVOKE" | "START" | "SHOW" => {}
            // This skips labels, characteristics, BEGIN, THEN, ELSE and the like.
            _ => return 1,
        }
        tokens.len()
    }

    fn declare(&mut self, tokens: &[Token<'_>]) {
        let mut c = Cursor::new(tokens);
        while let Some(name) = c.eat_identifier() {
            self.variables.insert(name.to_lowercase());
            if !c.eat_punct(',') {
                break;
            }
        }

        if let Some(at) = find_outside(tokens, &["DEFAULT"]) {
            self.add("SELECT ", &tokens[at + 1..]);
        }
    }

    fn add(&mut self, prefix: &str, tokens: &[Token<'_>]) {
        // Creating the program has resolved all names of an expression without a call or a subquery, so there is
        // nothing left to try.
        if !prefix.is_empty() && !tokens.iter().any(|token| is_any(token, &["(", "@"])) {
            return;
        }

        let is = |at: Option<usize>, words: &[&str]| {
            at.and_then(|at| tokens.get(at)).is_some_and(|token| is_any(token, words))
        };
        // A column of a trigger's row, such as `NEW.id`, has three tokens and becomes one placeholder.
        let is_row =
            |at: Option<usize>| is(at, &["NEW", "OLD", "`NEW`", "`OLD`"]) && is(at.map(|at| at + 1), &["."]);
        let is_write = prefix.is_empty() && is(Some(0), &["INSERT", "REPLACE", "UPDATE"]);
        let values_start =
            if is_write { find_outside(tokens, &["VALUES", "VALUE", "SELECT", "SET", "ON"]) } else { None };

        let replace = |at: usize| {
            let previous = at.checked_sub(1);
            let next = Some(at + 1);
            // A variable hides a column only in an expression. In other places, such as the column list of an INSERT,
            // the same word names something else, and must not become a placeholder.
            let is_other_name = Some(at) < values_start
                || is(previous, &[".", "@", "AS", "FROM", "JOIN", "CALL"])
                || is(next, &[".", "("])
                || (is_write && is(previous, &["SET", ",", "UPDATE"]) && is(next, &["="]));
            let is_variable =
                tokens[at].identifier().is_some_and(|name| self.variables.contains(&name.to_lowercase()));
            if is_row(previous) || is_row(at.checked_sub(2)) {
                Some("")
            } else if is_row(Some(at)) || (is_variable && !is_other_name) {
                Some("?")
            } else {
                None
            }
        };

        self.statements.push(format!("{prefix}{}", join(tokens, replace)));
    }
}

fn without_into<'a>(tokens: &[Token<'a>]) -> Vec<Token<'a>> {
    let Some(start) = find_outside(tokens, &["INTO"]) else { return tokens.to_vec() };
    let end = find_outside(&tokens[start..], &["FROM"]).map_or(tokens.len(), |length| start + length);
    [&tokens[..start], &tokens[end..]].concat()
}

#[cfg(test)]
mod tests {
    use dm_schema::{SqlMode, lex::tokenize};

    use super::*;

    #[test]
    fn every_statement_and_expression_is_extracted() {
        for (body, expected) in [
            ("(g POINT) RETURNS SET('a') DETERMINISTIC RETURN AsText(g)", "SELECT AsText(?)"),
            ("ON SCHEDULE EVERY 1 DAY DISABLE DO DELETE FROM t", "DELETE FROM t"),
            ("FOR EACH ROW IF f(OLD.a) THEN SET NEW.a := g(1); ELSE CALL p(NEW.a); END IF", "SELECT f(?);SELECT ? = g(1);CALL p(?)"),
            (
                "(IN id INT) l: BEGIN DECLARE a, b INT DEFAULT f(id); DECLARE c CURSOR FOR SELECT t.a FROM t;
                 DECLARE EXIT HANDLER FOR SQLEXCEPTION INSERT INTO t (id) VALUES (id);
                 WHILE f(a) = CASE WHEN a THEN b END DO SELECT x INTO a, b FROM t; UPDATE t SET a = a; END WHILE; END",
                "SELECT f(?);SELECT t.a FROM t;INSERT INTO t (id) VALUES (?);SELECT f(?) = CASE WHEN ? THEN ? END;\
                 SELECT x FROM t;UPDATE t SET a = ?",
            ),
        ] {
            assert_eq!(extract_statements(&tokenize(body, SqlMode::default()).unwrap()).join(";"), expected);
        }
    }
}
