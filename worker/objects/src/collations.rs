//! Writes the collations that an object takes from its server or its database into its text.
//!
//! Tables keep their collations. A variable or a conversion with the target's default would not be comparable with
//! their columns (error 1267), or would treat other strings as equal.
use std::{collections::BTreeSet, ops::Range};

use dm_schema::{
    charset::{charset_of_collation, normalise_charset},
    lex::{Cursor, Token, TokenKind},
};

const TEXT_TYPES: [&str; 9] =
    ["CHAR", "CHARACTER", "VARCHAR", "TINYTEXT", "TEXT", "MEDIUMTEXT", "LONGTEXT", "ENUM", "SET"];
/// The attributes after which a type does not use the database's default.
const CHARSET_ATTRIBUTES: [&str; 8] =
    ["CHARSET", "CHARACTER", "CHAR", "COLLATE", "BINARY", "BYTE", "ASCII", "UNICODE"];
/// The collation of an operand has no effect beyond these words.
const OPERAND_BOUNDS: [&str; 9] = ["SELECT", "FROM", "JOIN", "ON", "WHERE", "AND", "OR", "BY", "HAVING"];

/// The source's defaults that differ on the target.
pub(crate) struct LostDefaults<'a> {
    pub utf8mb4: Option<&'a str>,
    pub database: Option<&'a str>,
    /// A literal without an introducer has the `utf8mb4` default.
    pub literals_have_default: bool,
    /// The lower-case names of the columns that compare bytes.
    pub binary_columns: &'a BTreeSet<String>,
}

impl LostDefaults<'_> {
    /// Returns the body of an object with these defaults spelled out.
    pub(crate) fn make_explicit(&self, body: &str, tokens: &[Token<'_>], is_routine: bool) -> String {
        let mut edits = Vec::new();
        let after = |token: &Token<'_>, text: String| (token.end..token.end, text);

        if let Some(collation) = self.database
            && let Some(charset) = charset_of_collation(collation)
        {
            let ends = declared_types(tokens, is_routine)
                .into_iter()
                .filter_map(|at| end_of_plain_text_type(tokens, at));
            edits.extend(ends.map(|end| after(end, format!(" CHARACTER SET {charset} COLLATE {collation}"))));
        }

        if let Some(collation) = self.utf8mb4 {
            for (at, token) in tokens.iter().enumerate() {
                if let Some(end) = self.end_of_default_utf8mb4(tokens, at) {
                    edits.push(after(end, format!(" COLLATE {collation}")));
                } else if self.literals_have_default
                    && token.text.eq_ignore_ascii_case("_utf8mb4")
                    && tokens.get(at + 1).is_some_and(|next| matches!(next.kind, TokenKind::Str { .. }))
                {
                    edits.push((token.start..token.end, String::new()));
                }
            }
        }

        // The edits are applied from the end, which keeps the offsets of the earlier ones valid.
        edits.sort_by_key(|(range, _)| range.start);
        let mut body = body.to_owned();
        for (range, text) in edits.into_iter().rev() {
            body.replace_range(range, &text);
        }
        body
    }

    /// If the token `at` names utf8mb4 without a collation, returns the token after which COLLATE belongs.
    fn end_of_default_utf8mb4<'t, 'a>(&self, tokens: &'t [Token<'a>], at: usize) -> Option<&'t Token<'a>> {
        let name = tokens[at].identifier().or_else(|| tokens[at].string_value())?;
        let before = &tokens[at.saturating_sub(3)..at];
        let is_any = |token: &Token<'_>, words: &[&str]| words.iter().any(|word| token.is_word(word));
        if !name.eq_ignore_ascii_case("utf8mb4")
            || !is_any(before.last()?, &["USING", "CHARSET", "SET"])
            || before.iter().any(|token| token.is_word("BINARY"))
            || tokens.get(at + 1).is_some_and(|next| is_any(next, &["COLLATE", "BINARY"]))
        {
            return None;
        }

        // This is the parenthesis that encloses the name.
        let mut depth = 0;
        let open = tokens[..at].iter().rposition(|token| {
            depth += i32::from(token.is_punct(')')) - i32::from(token.is_punct('('));
            depth < 0
        });
        match open.filter(|open| *open > 0 && is_any(&tokens[open - 1], &["CAST", "CONVERT"])) {
            Some(open) => {
                let close = tokens.get(at + 1).filter(|next| next.is_punct(')'))?;
                let is_overruled = self.has_stronger_operand(&tokens[..open], &tokens[at + 2..]);
                if is_overruled { None } else { Some(close) }
            }
            None if tokens[at - 1].is_word("USING") => None,
            None => {
                // Nothing is added to the statement `SET CHARACTER SET`, which takes no collation, or to a column that
                // has its own COLLATE after other attributes.
                let is_statement = before[..before.len() - 1].iter().any(|token| token.is_word("SET"));
                let mut attributes =
                    tokens[at..].iter().take_while(|token| ![",", ";", ")"].contains(&token.text));
                let is_column = open.is_some_and(|open| open > 0)
                    || tokens[at..].get(1).is_some_and(|next| next.is_word("NOT"));
                let has_collation = is_column && attributes.any(|token| token.is_word("COLLATE"));
                if is_statement || has_collation { None } else { Some(&tokens[at]) }
            }
        }
    }

    /// Returns whether a conversion meets an operand whose collation prevails over any default. Adding a COLLATE clause
    /// to the conversion would make the conversion's collation prevail instead, so none may be added.
    fn has_stronger_operand(&self, before: &[Token<'_>], after: &[Token<'_>]) -> bool {
        let is_inside = |pair: &&[Token<'_>]| {
            let is_alias = pair[0].is_word("AS") && pair[1].kind == TokenKind::QuotedIdent;
            !(is_alias || pair[0].is_punct(';') || OPERAND_BOUNDS.iter().any(|word| pair[0].is_word(word)))
        };
        let earlier = before.windows(2).rev().take_while(is_inside);
        let later = after.windows(2).take_while(is_inside);

        // The last token before a bound is the alias of the previous item, unless the bound is a keyword.
        let earlier = Vec::from_iter(earlier.map(|pair| &pair[0]));
        let has_alias =
            before.len().checked_sub(earlier.len() + 2).is_some_and(|at| before[at].is_word("AS"));
        let operands = earlier.iter().rev().skip(usize::from(has_alias)).copied().chain(later.flatten());
        operands.into_iter().any(|token| {
            token.is_word("COLLATE")
                || token.is_word("BINARY")
                || token.identifier().is_some_and(|name| self.binary_columns.contains(&name.to_lowercase()))
        })
    }
}

/// The character set of a function's result.
pub(crate) struct ReturnedText {
    pub charset: String,
    pub collation: Option<String>,
    /// The position of the CHARSET and COLLATE clauses in the body.
    pub clauses: Range<usize>,
}

impl ReturnedText {
    /// Finds the clauses in the body of a function as a server prints it.
    pub(crate) fn find(tokens: &[Token<'_>]) -> Option<Self> {
        let mut c = Cursor::new(tokens);
        c.skip_parens();
        if !c.eat_word("RETURNS") || !c.eat_any_word(&TEXT_TYPES) {
            return None;
        }

        c.skip_parens();
        let start = c.peek()?.start;
        if !c.eat_word("CHARSET") {
            return None;
        }
        let charset = normalise_charset(c.take()?.text);
        let collation = if c.eat_word("COLLATE") { Some(c.take()?.text.to_lowercase()) } else { None };
        Some(Self { charset, collation, clauses: start..tokens[c.index() - 1].end })
    }
}

/// Returns the collations that a body applies to expressions, as opposed to those that follow a character set in a type.
pub(crate) fn named_collations(tokens: &[Token<'_>]) -> Vec<String> {
    let mut names = Vec::new();
    for window in tokens.windows(4) {
        let is_in_type = window[0].is_word("CHARSET") || window[0].is_word("SET");
        if window[2].is_word("COLLATE") && !is_in_type {
            names.extend(
                window[3].identifier().or_else(|| window[3].string_value()).map(|name| name.to_lowercase()),
            );
        }
    }
    names
}

/// Returns the index of the type of each parameter and variable. The return type is omitted, because a server prints it
/// with its character set.
fn declared_types(tokens: &[Token<'_>], is_routine: bool) -> Vec<usize> {
    let mut types = Vec::new();
    let mut c = Cursor::new(tokens);
    let mut has_parameter = is_routine && c.eat_punct('(') && !c.is_punct(')');
    while has_parameter {
        c.eat_any_word(&["IN", "OUT", "INOUT"]);
        types.push(c.index() + 1);
        c.skip_item();
        has_parameter = c.eat_punct(',');
    }

    while let Some(token) = c.take() {
        if token.is_word("DECLARE") {
            while c.take().is_some() && c.eat_punct(',') {
                // One type follows all names of the statement.
            }
            types.push(c.index());
        }
    }
    types
}

/// Returns the last token of the type at `at`, if it is a text type that names no character set.
fn end_of_plain_text_type<'t, 'a>(tokens: &'t [Token<'a>], at: usize) -> Option<&'t Token<'a>> {
    let mut c = Cursor::new(tokens);
    c.seek(at);
    if !c.eat_any_word(&TEXT_TYPES) {
        return None;
    }

    c.eat_word("VARYING");
    c.skip_parens();
    if c.is_any_word(&CHARSET_ATTRIBUTES) { None } else { Some(&tokens[c.index() - 1]) }
}

#[cfg(test)]
mod tests {
    use dm_schema::{SqlMode, lex::tokenize};

    use super::*;

    #[test]
    fn only_implicit_collations_are_added() {
        let binary_columns = &["hash".to_owned()].into();
        let defaults = LostDefaults {
            utf8mb4: Some("u"),
            database: Some("latin1_bin"),
            literals_have_default: true,
            binary_columns,
        };
        // `#` marks the default of utf8mb4, and `$` the default of the database.
        for text in [
            "(IN text CHAR(1)$, b INT, c TEXT CHARSET utf8mb4#) RETURNS TEXT CHARSET utf8mb4# RETURN 'CHARSET utf8mb4'",
            "() BEGIN DECLARE a, b ENUM('a', 'b')$ DEFAULT 'a'; DECLARE c TEXT CHARACTER SET utf8mb4 COLLATE x; END",
            "() BEGIN SET CHARACTER SET utf8mb4; CREATE TABLE t (a TEXT CHARSET utf8mb4 NULL COLLATE x); END",
            "AS select `hash` AS `hash`,concat(convert(`a` using utf8mb4)#,`u`) AS `c`,cast(`hash` as char charset utf8mb4)# AS `d`",
            "AS select 1 where `hash` = convert(`a` using utf8mb4) and convert(`a` using utf8mb4) = `hash`",
            "AS select convert(`a` using utf8mb4) collate x",
        ] {
            let body = text.replace(['#', '$'], "");
            let explicit = defaults.make_explicit(&body, &tokenize(&body, SqlMode::default()).unwrap(), true);
            assert_eq!(
                explicit,
                text.replace('#', " COLLATE u").replace('$', " CHARACTER SET latin1 COLLATE latin1_bin")
            );
        }
    }
}
