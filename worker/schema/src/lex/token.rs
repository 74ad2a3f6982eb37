//! Tokens and their positions in the text.

use std::borrow::Cow;

/// The kind of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenKind {
    /// Unquoted identifier or keyword.
    Word,
    /// An identifier in backticks, or in double quotes under ANSI_QUOTES.
    QuotedIdent,
    /// A string literal.
    Str {
        /// Whether a backslash is an escape character, which it is not under NO_BACKSLASH_ESCAPES.
        backslash: bool,
    },
    /// Charset introducer of the string that follows, such as `_utf8mb4`.
    Introducer,
    /// An unsigned number.
    Number,
    /// `x'..'` or `0x..`.
    Hex,
    /// `b'..'` or `0b..`.
    Bit,
    /// Any other single character.
    Punct(char),
}

/// A token with its byte span in the lexed text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Token<'a> {
    /// The kind of token.
    pub kind: TokenKind,
    /// First byte.
    pub start: usize,
    /// One past the last byte.
    pub end: usize,
    /// The text of the token, including its quotes.
    pub text: &'a str,
}

impl<'a> Token<'a> {
    /// Returns whether the token is this unquoted word, ignoring case.
    pub fn is_word(&self, word: &str) -> bool {
        self.kind == TokenKind::Word && self.text.eq_ignore_ascii_case(word)
    }

    /// Returns whether the token is this punctuation character.
    pub fn is_punct(&self, c: char) -> bool {
        self.kind == TokenKind::Punct(c)
    }

    /// Returns the text without quotes if the token can be an identifier.
    pub fn identifier(&self) -> Option<Cow<'a, str>> {
        match self.kind {
            TokenKind::Word | TokenKind::Introducer => Some(Cow::Borrowed(self.text)),
            TokenKind::QuotedIdent => {
                let quote = self.text.chars().next()?;
                let inner = self.text.get(1..self.text.len().checked_sub(1)?)?;
                if inner.contains(quote) {
                    let doubled: String = [quote, quote].iter().collect();
                    Some(Cow::Owned(inner.replace(&doubled, &quote.to_string())))
                } else {
                    Some(Cow::Borrowed(inner))
                }
            }
            _ => None,
        }
    }

    /// Returns the value of a string literal, with quotes and escape sequences resolved.
    pub fn string_value(&self) -> Option<Cow<'a, str>> {
        let TokenKind::Str { backslash } = self.kind else { return None };
        // A national literal starts with N.
        let text = self.text.strip_prefix(['n', 'N']).unwrap_or(self.text);
        let quote = text.chars().next()?;
        let inner = text.get(1..text.len().checked_sub(1)?)?;
        let escaped = backslash && inner.contains('\\');
        if !escaped && !inner.contains(quote) {
            return Some(Cow::Borrowed(inner));
        }

        let mut out = String::with_capacity(inner.len());
        let mut chars = inner.chars();
        while let Some(c) = chars.next() {
            if c == quote {
                out.push(quote);
                chars.next();
            } else if c == '\\' && backslash {
                match chars.next() {
                    Some('0') => out.push('\0'),
                    Some('n') => out.push('\n'),
                    Some('r') => out.push('\r'),
                    Some('t') => out.push('\t'),
                    Some('b') => out.push('\u{8}'),
                    Some('Z') => out.push('\u{1a}'),
                    // The servers keep the backslash in these sequences, even outside LIKE patterns.
                    Some(c @ ('%' | '_')) => out.extend(['\\', c]),
                    Some(other) => out.push(other),
                    None => {}
                }
            } else {
                out.push(c);
            }
        }
        Some(Cow::Owned(out))
    }
}

/// Skips MariaDB's prefix `SET STATEMENT ... FOR` of a CREATE, ALTER, REPLACE or LOAD. The binlog has the prefix as it was
/// written.
pub fn without_set_statement<'t, 'a>(tokens: &'t [Token<'a>]) -> &'t [Token<'a>] {
    match tokens {
        [set, statement, rest @ ..] if set.is_word("SET") && statement.is_word("STATEMENT") => {
            let begins = |pair: &[Token<'_>]| {
                pair[0].is_word("FOR")
                    && ["CREATE", "ALTER", "REPLACE", "LOAD"].iter().any(|verb| pair[1].is_word(verb))
            };
            rest.windows(2).position(begins).map_or(tokens, |at| &rest[at + 1..])
        }
        _ => tokens,
    }
}
