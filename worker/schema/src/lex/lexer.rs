//! Splits SQL text into tokens.

use std::{borrow::Cow, ops::Range};

use super::token::{Token, TokenKind};
use crate::sql_mode::SqlMode;

/// The reason why SQL text cannot be tokenised.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("at byte {offset}: {what}")]
pub struct LexError {
    /// Byte offset in the statement.
    pub offset: usize,
    /// The description of the error.
    pub what: &'static str,
}

/// Executable comments above this version are for servers that do not exist (mariadb-dump uses 999999 for its
/// sandbox line); servers treat them as plain comments, and so do we.
const MAX_COMMENT_VERSION: u32 = 400_000;

/// Splits a statement into tokens.
///
/// Ordinary comments are skipped. The content of executable comments (`/*! .. */`, `/*!NNNNN .. */` and `/*M!
/// .. */`) is tokenised as if their markers were spaces.
pub fn tokenize(sql: &str, mode: SqlMode) -> Result<Vec<Token<'_>>, LexError> {
    tokens_and_comments(sql, mode).map(|(tokens, _)| tokens)
}

/// Splits a text into tokens for a caller that treats malformed text like text without the keywords that it searches.
///
/// Use it only where a lexing error is impossible or harmless: the text has been parsed before, a server has printed or
/// accepted it, or the target will reject it anyway. A check that has to fail closed calls [`tokenize`].
pub fn tokenize_or_empty(sql: &str, mode: SqlMode) -> Vec<Token<'_>> {
    tokenize(sql, mode).unwrap_or_default()
}

/// The byte ranges of the two markers of an executable comment.
pub(crate) struct ExecutableComment {
    /// `/*!` with its version.
    pub open: Range<usize>,
    pub close: Range<usize>,
}

/// Works like [`tokenize`], and also returns the executable comments whose content was tokenised.
pub(crate) fn tokens_and_comments(
    sql: &str,
    mode: SqlMode,
) -> Result<(Vec<Token<'_>>, Vec<ExecutableComment>), LexError> {
    let mut lexer = Lexer::new(sql, mode);
    lexer.run()?;
    Ok((lexer.tokens, lexer.comments))
}

/// Resolves executable comments, so that any server reads the statement as the source did.
///
/// The markers of executed comments become spaces, and the other executable comments become ordinary
/// comments. `mariadb` is the family of the source. Both families log a comment that they skipped because of
/// its version as an ordinary comment.
pub fn resolve_executable_comments(
    sql: &str,
    mode: SqlMode,
    mariadb: bool,
) -> Result<Cow<'_, str>, LexError> {
    if !sql.contains("/*") {
        return Ok(Cow::Borrowed(sql));
    }

    let mut lexer = Lexer::new(sql, mode);
    lexer.ignores_mariadb_comments = !mariadb;
    lexer.run()?;

    // Spaces of the same length keep the offsets of the other markers valid.
    let mut out = sql.to_owned();
    let marks = lexer.comments.into_iter().flat_map(|comment| [comment.open, comment.close]);
    for mark in marks.chain(lexer.skipped_markers) {
        out.replace_range(mark.clone(), &" ".repeat(mark.len()));
    }
    Ok(Cow::Owned(out))
}

struct Lexer<'a> {
    sql: &'a str,
    bytes: &'a [u8],
    at: usize,
    mode: SqlMode,
    tokens: Vec<Token<'a>>,
    /// The opening marker of the current executable comment.
    open_comment: Option<Range<usize>>,
    /// Whether `/*M! .. */` is an ordinary comment.
    ignores_mariadb_comments: bool,
    comments: Vec<ExecutableComment>,
    /// The `!` or `M!` of the executable comments that were skipped.
    skipped_markers: Vec<Range<usize>>,
}

impl<'a> Lexer<'a> {
    fn new(sql: &'a str, mode: SqlMode) -> Self {
        Lexer {
            sql,
            bytes: sql.as_bytes(),
            at: 0,
            mode,
            tokens: Vec::new(),
            open_comment: None,
            ignores_mariadb_comments: false,
            comments: Vec::new(),
            skipped_markers: Vec::new(),
        }
    }

    fn run(&mut self) -> Result<(), LexError> {
        while self.at < self.bytes.len() {
            if !self.skip_whitespace_or_comment()? {
                self.scan_token()?;
            }
        }
        match &self.open_comment {
            Some(open) => Err(LexError { offset: open.start, what: "unterminated executable comment" }),
            None => Ok(()),
        }
    }

    fn peek(&self, ahead: usize) -> u8 {
        self.bytes.get(self.at + ahead).copied().unwrap_or(0)
    }

    /// Skips one whitespace character or comment. Returns false if a token starts here.
    fn skip_whitespace_or_comment(&mut self) -> Result<bool, LexError> {
        match self.peek(0) {
            b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c => self.at += 1,
            b'#' => self.skip_line(),
            // "--" starts a comment only before a space, a control character or the end of the text.
            b'-' if self.peek(1) == b'-' && self.peek(2) <= b' ' => self.skip_line(),
            b'/' if self.peek(1) == b'*' => return self.scan_block_comment().map(|()| true),
            b'*' if self.peek(1) == b'/' => {
                let Some(open) = self.open_comment.take() else { return Ok(false) };
                self.comments.push(ExecutableComment { open, close: self.at..self.at + 2 });
                self.at += 2;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn skip_line(&mut self) {
        while self.at < self.bytes.len() && self.bytes[self.at] != b'\n' {
            self.at += 1;
        }
    }

    /// Enters the executable comment that starts here, or skips an ordinary block comment.
    fn scan_block_comment(&mut self) -> Result<(), LexError> {
        let start = self.at;
        let is_mariadb_only = self.peek(2) == b'M' && self.peek(3) == b'!';
        if is_mariadb_only || self.peek(2) == b'!' {
            let marker_length = if is_mariadb_only { "/*M!".len() } else { "/*!".len() };
            let marker_end = start + marker_length;

            // Versions have five or six digits; fewer digits belong to the content.
            let digits = (0..6).take_while(|i| self.peek(marker_length + i).is_ascii_digit()).count();
            let version_end = if digits >= 5 { marker_end + digits } else { marker_end };
            let version: u32 = self.sql[marker_end..version_end].parse().unwrap_or(0);

            let is_for_other_server =
                version > MAX_COMMENT_VERSION || (is_mariadb_only && self.ignores_mariadb_comments);
            if !is_for_other_server && self.open_comment.is_none() {
                self.at = version_end;
                self.open_comment = Some(start..self.at);
                return Ok(());
            }
            self.skipped_markers.push(start + 2..marker_end);
        }

        self.at += 2;
        while self.at < self.bytes.len() {
            if self.peek(0) == b'*' && self.peek(1) == b'/' {
                self.at += 2;
                return Ok(());
            }
            self.at += 1;
        }
        Err(LexError { offset: start, what: "unterminated comment" })
    }

    fn push(&mut self, kind: TokenKind, start: usize) {
        self.tokens.push(Token { kind, start, end: self.at, text: &self.sql[start..self.at] });
    }

    /// Returns whether an identifier and a dot directly precede this byte. The next token is then an
    /// identifier, even if it starts with a digit.
    fn after_qualifier(&self) -> bool {
        let mut last = self.tokens.iter().rev();
        matches!(
            (last.next(), last.next()),
            (Some(dot), Some(name)) if dot.is_punct('.') && dot.end == self.at
                && matches!(name.kind, TokenKind::Word | TokenKind::QuotedIdent)
        )
    }

    fn scan_token(&mut self) -> Result<(), LexError> {
        let start = self.at;
        let c = self.peek(0);
        match c {
            b'`' => {
                self.skip_quoted(b'`', false)?;
                self.push(TokenKind::QuotedIdent, start);
            }
            b'"' if self.mode.ansi_quotes() => {
                self.skip_quoted(b'"', false)?;
                self.push(TokenKind::QuotedIdent, start);
            }
            b'\'' | b'"' => {
                self.scan_string(start, TokenKind::Str { backslash: self.backslash_escapes() })?
            }
            b'x' | b'X' if self.peek(1) == b'\'' => {
                self.at += 1;
                self.scan_quoted_digits(start, TokenKind::Hex)?;
            }
            b'b' | b'B' if self.peek(1) == b'\'' => {
                self.at += 1;
                self.scan_quoted_digits(start, TokenKind::Bit)?;
            }
            b'n' | b'N' if self.peek(1) == b'\'' => {
                self.at += 1;
                self.scan_string(start, TokenKind::Str { backslash: self.backslash_escapes() })?;
            }
            b'0'..=b'9' if !self.after_qualifier() => self.scan_number_or_word(start),
            b'.' if self.peek(1).is_ascii_digit() && !self.after_name() => {
                self.at += 1;
                self.skip_digits();
                self.skip_exponent();
                self.push(TokenKind::Number, start);
            }
            _ if is_word_byte(c) => {
                self.skip_word();
                let kind = if c == b'_' && self.is_before_string() {
                    TokenKind::Introducer
                } else {
                    TokenKind::Word
                };
                self.push(kind, start);
            }
            _ => {
                self.at += 1;
                self.push(TokenKind::Punct(char::from(c)), start);
            }
        }
        Ok(())
    }

    fn backslash_escapes(&self) -> bool {
        !self.mode.no_backslash_escapes()
    }

    /// Returns whether an identifier ends directly before this byte.
    fn after_name(&self) -> bool {
        self.tokens.last().is_some_and(|t| {
            t.end == self.at
                && matches!(t.kind, TokenKind::Word | TokenKind::QuotedIdent | TokenKind::Introducer)
        })
    }

    /// Returns whether a string literal follows, with only whitespace before it.
    fn is_before_string(&self) -> bool {
        let rest = self.sql[self.at..].trim_start();
        rest.starts_with('\'')
            || (rest.starts_with('"') && !self.mode.ansi_quotes())
            || rest.starts_with("x'")
            || rest.starts_with("X'")
            || rest.starts_with("0x")
            || rest.starts_with("b'")
    }

    fn scan_string(&mut self, start: usize, kind: TokenKind) -> Result<(), LexError> {
        let quote = self.peek(0);
        self.skip_quoted(quote, self.backslash_escapes())?;
        self.push(kind, start);
        Ok(())
    }

    /// Scans the quoted part of `x'..'` or `b'..'`, in which the servers accept only digits.
    fn scan_quoted_digits(&mut self, start: usize, kind: TokenKind) -> Result<(), LexError> {
        self.at += 1;
        while self.peek(0).is_ascii_hexdigit() {
            self.at += 1;
        }
        if self.peek(0) != b'\'' {
            return Err(LexError {
                offset: start,
                what: "invalid character in a hexadecimal or bit literal",
            });
        }
        self.at += 1;
        self.push(kind, start);
        Ok(())
    }

    /// Advances past a quoted string or identifier. A doubled quote does not end it. With `backslash`, a
    /// backslash escapes the next character.
    fn skip_quoted(&mut self, quote: u8, backslash: bool) -> Result<(), LexError> {
        let start = self.at;
        self.at += 1;
        while self.at < self.bytes.len() {
            let c = self.peek(0);
            if c == b'\\' && backslash {
                self.at += 2;
            } else if c == quote {
                if self.peek(1) == quote {
                    self.at += 2;
                } else {
                    self.at += 1;
                    return Ok(());
                }
            } else {
                self.at += 1;
            }
        }
        Err(LexError { offset: start, what: "unterminated string or quoted identifier" })
    }

    fn skip_word(&mut self) {
        while is_word_byte(self.peek(0)) && self.at < self.bytes.len() {
            self.at += 1;
        }
    }

    fn skip_digits(&mut self) {
        while self.peek(0).is_ascii_digit() {
            self.at += 1;
        }
    }

    fn skip_exponent(&mut self) {
        if matches!(self.peek(0), b'e' | b'E') {
            let sign = usize::from(matches!(self.peek(1), b'+' | b'-'));
            if self.peek(1 + sign).is_ascii_digit() {
                self.at += 1 + sign;
                self.skip_digits();
            }
        }
    }

    /// Scans a number, or an identifier that starts with digits (`1abc`).
    fn scan_number_or_word(&mut self, start: usize) {
        if self.peek(0) == b'0' && matches!(self.peek(1), b'x' | b'b') {
            let kind = if self.peek(1) == b'x' { TokenKind::Hex } else { TokenKind::Bit };
            self.skip_word();
            let digits = self.sql[start..self.at].get(2..).unwrap_or("");
            let valid = match kind {
                TokenKind::Hex => digits.bytes().all(|b| b.is_ascii_hexdigit()),
                _ => digits.bytes().all(|b| b == b'0' || b == b'1'),
            };

            let kind = if valid && !digits.is_empty() { kind } else { TokenKind::Word };
            return self.push(kind, start);
        }

        self.skip_digits();
        let integer_end = self.at;
        if self.peek(0) == b'.' {
            self.at += 1;
            self.skip_digits();
        }
        self.skip_exponent();

        if self.at == integer_end && is_word_byte(self.peek(0)) {
            self.skip_word();
            self.push(TokenKind::Word, start);
        } else {
            self.push(TokenKind::Number, start);
        }
    }
}

/// Returns whether a byte can be part of an unquoted identifier: an ASCII letter, a digit, `$`, `_`, or a
/// byte of a multi-byte character.
pub(super) fn is_word_byte(c: u8) -> bool {
    c.is_ascii_alphanumeric() || c == b'_' || c == b'$' || c >= 0x80
}

#[cfg(test)]
mod tests;
