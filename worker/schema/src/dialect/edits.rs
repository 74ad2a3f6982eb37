//! A statement's tokens, and the changes that the rules make to them.
use std::collections::BTreeMap;
use std::ops::Range;

use crate::lex::{Cursor, Token, append};

#[derive(Debug, Default)]
struct TokenEdit {
    before: String,
    /// `None` keeps the token, and an empty string removes it.
    text: Option<String>,
    after: String,
}

/// Edits address tokens by index. Comments between tokens are kept, so the marks of executable comments stay balanced.
#[derive(Debug)]
pub(crate) struct Edits<'t, 'a> {
    pub sql: &'a str,
    pub tokens: &'t [Token<'a>],
    changes: BTreeMap<usize, TokenEdit>,
    /// Descriptions of the features that the target's definition loses, for warnings to the user.
    pub omitted: Vec<String>,
}

impl<'t, 'a> Edits<'t, 'a> {
    pub(crate) fn new(sql: &'a str, tokens: &'t [Token<'a>]) -> Self {
        Self { sql, tokens, changes: BTreeMap::new(), omitted: Vec::new() }
    }

    pub(crate) fn cursor(&self, at: usize) -> Cursor<'t, 'a> {
        Cursor::at(self.tokens, at)
    }

    /// Returns whether these keywords begin at a token.
    pub(crate) fn is_words(&self, at: usize, words: &[&str]) -> bool {
        self.cursor(at).is_words(words)
    }

    /// Returns whether a token is one of these keywords.
    pub(crate) fn is_any_word(&self, at: usize, words: &[&str]) -> bool {
        self.cursor(at).is_any_word(words)
    }

    pub(crate) fn is_punct(&self, at: usize, punct: char) -> bool {
        self.cursor(at).is_punct(punct)
    }

    /// Returns the identifier or string at a token without its quotes, or an empty string for other tokens.
    pub(crate) fn name(&self, at: usize) -> String {
        let name = self.tokens.get(at).and_then(|token| token.identifier().or_else(|| token.string_value()));
        name.unwrap_or_default().into_owned()
    }

    /// Returns the index after the parenthesised group that opens at token `at`, or `at` if no group opens
    /// there.
    pub(crate) fn after_parens(&self, at: usize) -> usize {
        let mut cursor = self.cursor(at);
        cursor.skip_parens();
        cursor.index()
    }

    /// Returns the index of the value of the option `NAME [=] value` that starts at token `option`.
    pub(crate) fn option_value_index(&self, option: usize) -> usize {
        option + 1 + usize::from(self.is_punct(option + 1, '='))
    }

    /// Returns the indexes of the tokens in a range that are outside parentheses.
    pub(crate) fn top_level(&self, range: Range<usize>) -> Vec<usize> {
        let mut found = Vec::new();
        let mut at = range.start;
        while at < range.end.min(self.tokens.len()) {
            if self.is_punct(at, '(') {
                at = self.after_parens(at);
            } else {
                found.push(at);
                at += 1;
            }
        }
        found
    }

    pub(crate) fn remove(&mut self, range: Range<usize>) {
        for at in range.start..range.end.min(self.tokens.len()) {
            self.changes.entry(at).or_default().text = Some(String::new());
        }
    }

    /// Removes tokens, and records what the target's definition loses with them.
    pub(crate) fn omit(&mut self, range: Range<usize>, what: &str) {
        self.remove(range);
        if !self.omitted.iter().any(|known| known == what) {
            self.omitted.push(what.to_owned());
        }
    }

    pub(crate) fn replace(&mut self, range: Range<usize>, text: impl Into<String>) {
        self.remove(range.clone());
        self.changes.entry(range.start).or_default().text = Some(text.into());
    }

    pub(crate) fn insert_before(&mut self, at: usize, text: &str) {
        self.changes.entry(at).or_default().before.push_str(text);
    }

    pub(crate) fn insert_after(&mut self, at: usize, text: &str) {
        self.changes.entry(at).or_default().after.push_str(text);
    }

    pub(crate) fn is_removed(&self, at: usize) -> bool {
        self.changes.get(&at).is_some_and(|change| change.text.as_deref() == Some(""))
    }

    /// Returns whether a token is this character and has not been replaced.
    fn is_unchanged_punct(&self, at: usize, punct: char) -> bool {
        self.is_punct(at, punct) && self.changes.get(&at).is_none_or(|change| change.text.is_none())
    }

    /// Removes the commas that no longer separate two items. `list_start` is the first token of a list that has no
    /// opening parenthesis, such as the clauses of an ALTER TABLE.
    pub(crate) fn remove_stray_commas(&mut self, list_start: usize) {
        if self.changes.is_empty() {
            return;
        }

        let tokens = self.tokens;
        for comma in (0..tokens.len()).filter(|at| tokens[*at].is_punct(',')) {
            let previous = (0..comma).rfind(|at| !self.is_removed(*at));
            let next = (comma + 1..tokens.len()).find(|at| !self.is_removed(*at));

            let is_first = previous.is_none_or(|at| {
                self.is_unchanged_punct(at, '(') || (at < list_start && list_start <= comma)
            });
            let is_last = next.is_none_or(|at| {
                let ends_list = self.is_unchanged_punct(at, ',')
                    || self.is_unchanged_punct(at, ')')
                    || self.cursor(at).is_repartitioning();
                at > comma + 1 && ends_list
            });
            if is_first || is_last {
                self.remove(comma..comma + 1);
            }
        }
    }

    /// Returns the text of a range of tokens, with the edits applied.
    pub(crate) fn text(&self, range: Range<usize>) -> String {
        let mut out = String::new();
        let mut follows_change = false;
        for at in range.start..range.end.min(self.tokens.len()) {
            let token = &self.tokens[at];
            let gap = if at == range.start { "" } else { &self.sql[self.tokens[at - 1].end..token.start] };
            if !(self.is_removed(at) && gap.trim_ascii().is_empty()) {
                out.push_str(gap);
            }

            match self.changes.get(&at) {
                Some(change) => {
                    for text in [&change.before, change.text.as_deref().unwrap_or(token.text), &change.after]
                    {
                        append(&mut out, text);
                    }
                }
                None if follows_change => append(&mut out, token.text),
                None => out.push_str(token.text),
            }
            follows_change = self.changes.contains_key(&at);
        }
        out
    }

    /// Returns the edited statement, or `None` if nothing was changed.
    pub(crate) fn finish(&self) -> Option<String> {
        let first = self.tokens.first()?;
        let last = self.tokens.last()?;
        if self.changes.is_empty() {
            return None;
        }
        Some([&self.sql[..first.start], &self.text(0..self.tokens.len()), &self.sql[last.end..]].concat())
    }
}
