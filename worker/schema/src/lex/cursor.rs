//! A cursor over tokens, with the lookahead that the parsers need.

use std::borrow::Cow;

use super::token::{Token, TokenKind};

/// Reads tokens one by one.
#[derive(Debug, Clone)]
pub struct Cursor<'t, 'a> {
    tokens: &'t [Token<'a>],
    at: usize,
}

impl<'t, 'a> Cursor<'t, 'a> {
    /// Creates a cursor at the first token.
    pub fn new(tokens: &'t [Token<'a>]) -> Self {
        Cursor { tokens, at: 0 }
    }

    /// Creates a cursor at the token with this index, or at the end.
    pub fn at(tokens: &'t [Token<'a>], index: usize) -> Self {
        Cursor { tokens, at: index.min(tokens.len()) }
    }

    /// Returns the next token without consuming it.
    pub fn peek(&self) -> Option<&'t Token<'a>> {
        self.tokens.get(self.at)
    }

    /// Returns the token `ahead` positions after the next token.
    pub fn peek_at(&self, ahead: usize) -> Option<&'t Token<'a>> {
        self.tokens.get(self.at + ahead)
    }

    /// Consumes and returns the next token.
    pub fn take(&mut self) -> Option<&'t Token<'a>> {
        let token = self.tokens.get(self.at)?;
        self.at += 1;
        Some(token)
    }

    /// Returns the index of the next token.
    pub fn index(&self) -> usize {
        self.at
    }

    /// Moves the cursor to the token at `index`, or to the end.
    pub fn seek(&mut self, index: usize) {
        self.at = index.min(self.tokens.len());
    }

    /// Returns whether all tokens are consumed.
    pub fn at_end(&self) -> bool {
        self.at >= self.tokens.len()
    }

    /// Returns whether the next token is this keyword.
    pub fn is_word(&self, word: &str) -> bool {
        self.peek().is_some_and(|t| t.is_word(word))
    }

    /// Returns whether the next tokens are these keywords, in order.
    pub fn is_words(&self, words: &[&str]) -> bool {
        words.iter().enumerate().all(|(i, w)| self.peek_at(i).is_some_and(|t| t.is_word(w)))
    }

    /// Returns whether the next token is one of these keywords.
    pub fn is_any_word(&self, words: &[&str]) -> bool {
        words.iter().any(|w| self.is_word(w))
    }

    /// Returns whether the next token is this punctuation character.
    pub fn is_punct(&self, c: char) -> bool {
        self.peek().is_some_and(|t| t.is_punct(c))
    }

    /// Consumes the next token if it is this keyword, and returns whether it was.
    pub fn eat_word(&mut self, word: &str) -> bool {
        let hit = self.is_word(word);
        self.at += usize::from(hit);
        hit
    }

    /// Consumes the next token if it is one of these keywords, and returns whether it was.
    pub fn eat_any_word(&mut self, words: &[&str]) -> bool {
        let hit = self.is_any_word(words);
        self.at += usize::from(hit);
        hit
    }

    /// Consumes the next tokens if they are these keywords, and returns whether they were.
    pub fn eat_words(&mut self, words: &[&str]) -> bool {
        let hit = self.is_words(words);
        if hit {
            self.at += words.len();
        }
        hit
    }

    /// Consumes the next token if it is this punctuation character, and returns whether it was.
    pub fn eat_punct(&mut self, c: char) -> bool {
        let hit = self.is_punct(c);
        self.at += usize::from(hit);
        hit
    }

    /// Consumes the next token if it is an identifier, and returns it without quotes.
    pub fn eat_identifier(&mut self) -> Option<Cow<'a, str>> {
        let name = self.peek()?.identifier()?;
        self.at += 1;
        Some(name)
    }

    /// Consumes the next token if it is an unsigned integer, and returns its value.
    pub fn eat_number(&mut self) -> Option<u64> {
        let token = self.peek().filter(|t| t.kind == TokenKind::Number)?;
        let value = token.text.parse().ok()?;
        self.at += 1;
        Some(value)
    }

    /// Skips a parenthesised group if one follows. Returns false if the group is not closed.
    pub fn skip_parens(&mut self) -> bool {
        if !self.is_punct('(') {
            return true;
        }

        let mut depth = 0usize;
        while let Some(token) = self.take() {
            match token.kind {
                TokenKind::Punct('(') => depth += 1,
                TokenKind::Punct(')') => {
                    depth -= 1;
                    if depth == 0 {
                        return true;
                    }
                }
                _ => {}
            }
        }
        false
    }

    /// Skips one token, or a parenthesis with its content.
    pub fn skip_token_or_group(&mut self) {
        if self.is_punct('(') {
            self.skip_parens();
        } else {
            self.take();
        }
    }

    /// Skips to the next "," or unmatched ")" of this level, or to the end.
    pub fn skip_item(&mut self) {
        while let Some(token) = self.peek() {
            match token.kind {
                TokenKind::Punct(',') | TokenKind::Punct(')') => return,
                TokenKind::Punct('(') => {
                    if !self.skip_parens() {
                        return;
                    }
                }
                _ => self.at += 1,
            }
        }
    }

    /// Skips MariaDB's `WAIT n` or `NOWAIT`.
    pub(crate) fn skip_wait(&mut self) {
        if self.eat_word("WAIT") {
            self.take();
        } else {
            self.eat_word("NOWAIT");
        }
    }

    /// Skips to the end of a definition or clause: like [`Self::skip_item`], but also stops at a partitioning clause.
    pub(crate) fn skip_definition(&mut self) {
        while !self.at_end() && !self.is_punct(',') && !self.is_punct(')') && !self.is_repartitioning() {
            self.skip_token_or_group();
        }
    }

    /// Returns whether `PARTITION BY` or `REMOVE PARTITIONING` follows, which need no comma before them.
    pub(crate) fn is_repartitioning(&self) -> bool {
        // REMOVE and PARTITIONING are not reserved, so they are names unless they end the statement.
        let has_two_words_left = self.peek_at(2).is_none_or(|token| token.is_punct(';'));
        self.is_words(&["PARTITION", "BY"])
            || (self.is_words(&["REMOVE", "PARTITIONING"]) && has_two_words_left)
    }

    /// Returns the byte offset at which the last consumed token ends.
    pub fn end_of_last(&self) -> usize {
        self.at.checked_sub(1).and_then(|i| self.tokens.get(i)).map_or(0, |t| t.end)
    }

    /// Returns the text of the tokens `from..to`, with each gap between tokens reduced to one space.
    pub fn text(&self, from: usize, to: usize) -> String {
        let tokens = self.tokens.get(from..to).unwrap_or_default();
        let mut out = String::new();
        for (i, token) in tokens.iter().enumerate() {
            if i > 0 && tokens[i - 1].end < token.start {
                out.push(' ');
            }
            out.push_str(token.text);
        }
        out
    }

    /// Returns the byte offset of the next token, or the end of the last token if none is left.
    pub fn offset(&self) -> usize {
        self.peek().map(|t| t.start).or_else(|| self.tokens.last().map(|t| t.end)).unwrap_or(0)
    }
}
