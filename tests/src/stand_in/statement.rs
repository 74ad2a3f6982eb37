//! Splits a request into statements and tokens. Positions in a statement are token indexes.

use std::ops::Range;

/// A tokenised statement with pending replacements.
pub(super) struct Statement<'a> {
    pub text: &'a [u8],
    /// The byte range of each token. Whitespace and comments are not tokens.
    tokens: Vec<Range<usize>>,
    changes: Vec<(Range<usize>, Vec<u8>)>,
}

/// Splits a multi-statement request at its semicolons, skipping empty statements.
pub(super) fn split_statements(mut request: &[u8]) -> Vec<Statement<'_>> {
    let mut all = Vec::new();
    while !request.is_empty() {
        let (mut tokens, mut at) = (Vec::new(), 0);
        while at < request.len() && request[at] != b';' {
            let (length, is_token) = scan_token(&request[at..]);
            tokens.extend(is_token.then_some(at..at + length));
            at += length;
        }
        if !tokens.is_empty() {
            all.push(Statement { text: &request[..at], tokens, changes: Vec::new() });
        }
        request = request.get(at + 1..).unwrap_or_default();
    }
    all
}

/// Returns the length of the lexical element at the start of `rest`, and whether it is a token rather than
/// whitespace or a comment.
fn scan_token(rest: &[u8]) -> (usize, bool) {
    let in_word = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'@' | b'$' | 0x80..);
    match rest {
        [b'/', b'*', b'!', version @ ..] => {
            (3 + version.iter().take_while(|b| b.is_ascii_digit()).count(), false)
        }
        [b'/', b'*', comment @ ..] => (find_bytes(comment, b"*/").map_or(rest.len(), |end| end + 4), false),
        [b'*', b'/', ..] => (2, false),
        [quote @ (b'\'' | b'"' | b'`'), ..] => {
            let mut at = 1;
            while let Some(byte) = rest.get(at) {
                if byte == quote && rest.get(at + 1) != Some(quote) {
                    break;
                }
                at += if byte == quote || (*byte == b'\\' && *quote != b'`') { 2 } else { 1 };
            }
            (rest.len().min(at + 1), true)
        }
        _ => (rest.iter().take_while(|b| in_word(b)).count().max(1), !rest[0].is_ascii_whitespace()),
    }
}

pub(super) fn find_bytes(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len()).position(|window| window == part)
}

/// Formats bytes as a hexadecimal literal, which needs no escaping.
pub(super) fn hex_literal(text: &[u8]) -> String {
    let digits =
        text.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|n| char::from_digit(n.into(), 16));
    format!("X'{}'", digits.collect::<String>())
}

impl<'a> Statement<'a> {
    pub(super) fn token_count(&self) -> usize {
        self.tokens.len()
    }

    /// Returns the token at index `at`, or an empty slice past the last token.
    pub(super) fn token(&self, at: usize) -> &'a [u8] {
        self.tokens.get(at).map_or(&[], |token| &self.text[token.clone()])
    }

    /// Returns a token without its quotes.
    pub(super) fn unquoted(&self, at: usize) -> String {
        String::from_utf8_lossy(self.token(at)).trim_matches(['`', '\'']).to_owned()
    }

    /// Returns a token without its quotes, in lower case.
    pub(super) fn name(&self, at: usize) -> String {
        self.unquoted(at).to_lowercase()
    }

    /// Returns whether the tokens starting at `at` equal the space-separated `words`, ignoring case.
    pub(super) fn is(&self, at: usize, words: &str) -> bool {
        words.split(' ').zip(at..).all(|(word, at)| self.token(at).eq_ignore_ascii_case(word.as_bytes()))
    }

    /// Returns whether the tokens starting at `at` match any of the `choices`.
    pub(super) fn is_any(&self, at: usize, choices: &[&str]) -> bool {
        choices.iter().any(|words| self.is(at, words))
    }

    /// Returns every token index at which the space-separated `words` occur.
    pub(super) fn positions(&self, words: &str) -> Vec<usize> {
        let first = words.split(' ').next().unwrap_or_default().len();
        (0..self.token_count()).filter(|at| self.tokens[*at].len() == first && self.is(*at, words)).collect()
    }

    pub(super) fn is_ddl(&self) -> bool {
        self.is_any(0, &["CREATE", "ALTER", "DROP", "TRUNCATE", "RENAME"])
    }

    pub(super) fn writes_rows(&self) -> bool {
        self.is_any(0, &["INSERT", "REPLACE", "UPDATE", "DELETE"])
    }

    /// Returns, for each assignment of an UPDATE, the token indexes of the column and of the first and last
    /// token of the value.
    pub(super) fn assignments(&self) -> Vec<(usize, usize, usize)> {
        let mut found = Vec::new();
        let Some(set) = self.positions("SET").first().copied().filter(|_| self.is(0, "UPDATE")) else {
            return found;
        };
        let end = self.positions("WHERE").first().copied().unwrap_or(self.token_count());
        let mut column = set + 1;
        while column + 2 < end {
            let next = self.item_end(column).min(end);
            found.push((column, column + 2, next - 1));
            column = next + 1;
        }
        found
    }

    /// Returns the index of the comma, closing parenthesis or end of statement that terminates the list item
    /// starting at `at`.
    pub(super) fn item_end(&self, mut at: usize) -> usize {
        loop {
            at = match self.token(at) {
                b"" | b"," | b")" => return at,
                b"(" => self.closing_parenthesis(at) + 1,
                _ => at + 1,
            };
        }
    }

    /// Returns the index of the parenthesis that closes the parenthesis at `open`.
    pub(super) fn closing_parenthesis(&self, open: usize) -> usize {
        let mut at = self.item_end(open + 1);
        while self.token(at) == b"," {
            at = self.item_end(at + 1);
        }
        at
    }

    /// Returns the byte range of the tokens `first..=last`.
    fn span(&self, first: usize, last: usize) -> Range<usize> {
        let end = self.text.len();
        self.tokens.get(first).map_or(end, |t| t.start)..self.tokens.get(last).map_or(end, |t| t.end)
    }

    /// Returns the original text of the tokens `first..=last`.
    pub(super) fn between(&self, first: usize, last: usize) -> &'a [u8] {
        &self.text[self.span(first, last)]
    }

    /// Records a replacement of the tokens `first..=last`, which [`Self::rewritten`] applies.
    pub(super) fn replace(&mut self, first: usize, last: usize, text: impl Into<Vec<u8>>) {
        self.changes.push((self.span(first, last), text.into()));
    }

    /// Returns the statement's text with all replacements applied.
    pub(super) fn rewritten(&mut self) -> Vec<u8> {
        self.changes.sort_by_key(|(span, _)| span.start);
        let (mut out, mut at) = (Vec::with_capacity(self.text.len()), 0);
        for (span, text) in &self.changes {
            out.extend_from_slice(&self.text[at..span.start]);
            out.extend_from_slice(text);
            at = span.end;
        }
        out.extend_from_slice(&self.text[at..]);
        out
    }
}
