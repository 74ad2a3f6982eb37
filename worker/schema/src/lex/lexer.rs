//! From text to tokens.

use std::{borrow::Cow, ops::Range};

use super::token::{Token, TokenKind};
use crate::sql_mode::SqlMode;

/// Text that cannot be cut into tokens.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("at byte {offset}: {what}")]
pub struct LexError {
    /// Byte offset in the statement.
    pub offset: usize,
    /// What is wrong there.
    pub what: &'static str,
}

/// Executable comments above this version are for servers that do not exist (mariadb-dump uses 999999 for its
/// sandbox line); servers treat them as plain comments, and so do we.
const MAX_COMMENT_VERSION: u32 = 400_000;

/// Cuts a statement into tokens.
///
/// Plain comments vanish; `/*! .. */`, `/*!NNNNN .. */` and `/*M! .. */` are opened: their content is lexed as if the
/// marks were blanks.
pub fn tokenize(sql: &str, mode: SqlMode) -> Result<Vec<Token<'_>>, LexError> {
    tokens_and_comments(sql, mode).map(|(tokens, _)| tokens)
}

/// Where the two marks of an executable comment stand.
pub(crate) struct ExecutableComment {
    /// `/*!` with its version.
    pub open: Range<usize>,
    pub close: Range<usize>,
}

/// As [`tokenize`], with the comments that it has opened.
pub(crate) fn tokens_and_comments(
    sql: &str,
    mode: SqlMode,
) -> Result<(Vec<Token<'_>>, Vec<ExecutableComment>), LexError> {
    let mut lexer = Lexer::new(sql, mode);
    lexer.run()?;
    Ok((lexer.tokens, lexer.comments))
}

/// The statement as its server executed it, for any other server: where an executable comment was executed its marks
/// become blanks, and what was a comment stays one everywhere. `mariadb`: which server wrote it to its binlog; both write
/// those that they did not execute for their version as plain comments.
pub fn open_comments(sql: &str, mode: SqlMode, mariadb: bool) -> Result<Cow<'_, str>, LexError> {
    if !sql.contains("/*") {
        return Ok(Cow::Borrowed(sql));
    }
    let mut lexer = Lexer::new(sql, mode);
    lexer.plain_m = !mariadb;
    lexer.run()?;
    let mut out = sql.to_owned();
    let marks = lexer.comments.into_iter().flat_map(|comment| [comment.open, comment.close]);
    for mark in marks.chain(lexer.unopened) {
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
    /// The mark of the executable comment we are in.
    open_comment: Option<Range<usize>>,
    /// `/*M! .. */` is a plain comment.
    plain_m: bool,
    comments: Vec<ExecutableComment>,
    /// The `!` or `M!` of comments that are not opened.
    unopened: Vec<Range<usize>>,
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
            plain_m: false,
            comments: Vec::new(),
            unopened: Vec::new(),
        }
    }

    fn run(&mut self) -> Result<(), LexError> {
        while self.at < self.bytes.len() {
            if !self.skip_blank_or_comment()? {
                self.token()?;
            }
        }
        match &self.open_comment {
            Some(open) => Err(LexError { offset: open.start, what: "executable comment without end" }),
            None => Ok(()),
        }
    }

    fn peek(&self, ahead: usize) -> u8 {
        self.bytes.get(self.at + ahead).copied().unwrap_or(0)
    }

    /// Skips one blank or comment; false when a token starts here.
    fn skip_blank_or_comment(&mut self) -> Result<bool, LexError> {
        match self.peek(0) {
            b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c => self.at += 1,
            b'#' => self.skip_line(),
            // "--" starts a comment only before a blank, a control character or the end.
            b'-' if self.peek(1) == b'-' && self.peek(2) <= b' ' => self.skip_line(),
            b'/' if self.peek(1) == b'*' => return self.comment().map(|()| true),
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

    fn comment(&mut self) -> Result<(), LexError> {
        let start = self.at;
        let mark = match (self.peek(2), self.peek(3)) {
            (b'!', _) => Some(3),
            (b'M', b'!') => Some(4),
            _ => None,
        };
        if let Some(mark) = mark {
            let digits = (0..6).take_while(|i| self.peek(mark + i).is_ascii_digit()).count();
            let version: u32 =
                self.sql.get(start + mark..start + mark + digits).and_then(|v| v.parse().ok()).unwrap_or(0);
            // Versions have five or six digits; fewer digits belong to the content.
            let digits = if digits >= 5 { digits } else { 0 };
            let plain = mark == 4 && self.plain_m;
            if (digits == 0 || version <= MAX_COMMENT_VERSION) && self.open_comment.is_none() && !plain {
                self.at = start + mark + digits;
                self.open_comment = Some(start..self.at);
                return Ok(());
            }
            self.unopened.push(start + 2..start + mark);
        }
        self.at += 2;
        while self.at < self.bytes.len() {
            if self.peek(0) == b'*' && self.peek(1) == b'/' {
                self.at += 2;
                return Ok(());
            }
            self.at += 1;
        }
        Err(LexError { offset: start, what: "comment without end" })
    }

    fn push(&mut self, kind: TokenKind, start: usize) {
        self.tokens.push(Token { kind, start, end: self.at, text: &self.sql[start..self.at] });
    }

    /// True directly after "." that follows an identifier: what comes is a name, even when it starts with a digit.
    fn after_qualifier(&self) -> bool {
        let mut last = self.tokens.iter().rev();
        matches!(
            (last.next(), last.next()),
            (Some(dot), Some(name)) if dot.is_punct('.') && dot.end == self.at
                && matches!(name.kind, TokenKind::Word | TokenKind::QuotedIdent)
        )
    }

    fn token(&mut self) -> Result<(), LexError> {
        let start = self.at;
        let c = self.peek(0);
        match c {
            b'`' => {
                self.quoted(b'`', false)?;
                self.push(TokenKind::QuotedIdent, start);
            }
            b'"' if self.mode.ansi_quotes() => {
                self.quoted(b'"', false)?;
                self.push(TokenKind::QuotedIdent, start);
            }
            b'\'' | b'"' => self.string(start, TokenKind::Str { backslash: self.backslash() })?,
            b'x' | b'X' if self.peek(1) == b'\'' => {
                self.at += 1;
                self.digits_in_quotes(start, TokenKind::Hex)?;
            }
            b'b' | b'B' if self.peek(1) == b'\'' => {
                self.at += 1;
                self.digits_in_quotes(start, TokenKind::Bit)?;
            }
            b'n' | b'N' if self.peek(1) == b'\'' => {
                self.at += 1;
                self.string(start, TokenKind::Str { backslash: self.backslash() })?;
            }
            b'0'..=b'9' if !self.after_qualifier() => self.number_or_word(start),
            b'.' if self.peek(1).is_ascii_digit() && !self.after_name() => {
                self.at += 1;
                self.digits();
                self.exponent();
                self.push(TokenKind::Number, start);
            }
            _ if is_word_byte(c) => {
                self.word();
                let kind =
                    if c == b'_' && self.introduces() { TokenKind::Introducer } else { TokenKind::Word };
                self.push(kind, start);
            }
            _ => {
                self.at += 1;
                self.push(TokenKind::Punct(char::from(c)), start);
            }
        }
        Ok(())
    }

    fn backslash(&self) -> bool {
        !self.mode.no_backslash_escapes()
    }

    /// True when a name ended right before this byte.
    fn after_name(&self) -> bool {
        self.tokens.last().is_some_and(|t| {
            t.end == self.at
                && matches!(t.kind, TokenKind::Word | TokenKind::QuotedIdent | TokenKind::Introducer)
        })
    }

    /// True when only blanks separate the word just read from a string.
    fn introduces(&self) -> bool {
        let rest = self.sql[self.at..].trim_start();
        rest.starts_with('\'')
            || (rest.starts_with('"') && !self.mode.ansi_quotes())
            || rest.starts_with("x'")
            || rest.starts_with("X'")
            || rest.starts_with("0x")
            || rest.starts_with("b'")
    }

    fn string(&mut self, start: usize, kind: TokenKind) -> Result<(), LexError> {
        let quote = self.peek(0);
        self.quoted(quote, self.backslash())?;
        self.push(kind, start);
        Ok(())
    }

    /// `x'..'` and `b'..'`: the servers refuse anything but digits there.
    fn digits_in_quotes(&mut self, start: usize, kind: TokenKind) -> Result<(), LexError> {
        self.at += 1;
        while self.peek(0).is_ascii_hexdigit() {
            self.at += 1;
        }
        if self.peek(0) != b'\'' {
            return Err(LexError { offset: start, what: "a literal in digits that has others" });
        }
        self.at += 1;
        self.push(kind, start);
        Ok(())
    }

    /// Passes a quoted run; a doubled quote stays inside it.
    fn quoted(&mut self, quote: u8, backslash: bool) -> Result<(), LexError> {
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
        Err(LexError { offset: start, what: "quoted text without end" })
    }

    fn word(&mut self) {
        while is_word_byte(self.peek(0)) && self.at < self.bytes.len() {
            self.at += 1;
        }
    }

    fn digits(&mut self) {
        while self.peek(0).is_ascii_digit() {
            self.at += 1;
        }
    }

    fn exponent(&mut self) {
        if matches!(self.peek(0), b'e' | b'E') {
            let sign = usize::from(matches!(self.peek(1), b'+' | b'-'));
            if self.peek(1 + sign).is_ascii_digit() {
                self.at += 1 + sign;
                self.digits();
            }
        }
    }

    /// A number, or an identifier that starts with digits (`1abc`).
    fn number_or_word(&mut self, start: usize) {
        if self.peek(0) == b'0' && matches!(self.peek(1), b'x' | b'b') {
            let kind = if self.peek(1) == b'x' { TokenKind::Hex } else { TokenKind::Bit };
            self.word();
            let digits = self.sql[start..self.at].get(2..).unwrap_or("");
            let valid = match kind {
                TokenKind::Hex => digits.bytes().all(|b| b.is_ascii_hexdigit()),
                _ => digits.bytes().all(|b| b == b'0' || b == b'1'),
            };
            let kind = if valid && !digits.is_empty() { kind } else { TokenKind::Word };
            return self.push(kind, start);
        }
        self.digits();
        let integer_end = self.at;
        if self.peek(0) == b'.' {
            self.at += 1;
            self.digits();
        }
        self.exponent();
        if self.at == integer_end && is_word_byte(self.peek(0)) {
            self.word();
            self.push(TokenKind::Word, start);
        } else {
            self.push(TokenKind::Number, start);
        }
    }
}

/// Bytes of an unquoted identifier: ASCII letters, digits, `$`, `_`, and everything of a multi-byte character.
pub(super) fn is_word_byte(c: u8) -> bool {
    c.is_ascii_alphanumeric() || c == b'_' || c == b'$' || c >= 0x80
}

#[cfg(test)]
mod tests;
