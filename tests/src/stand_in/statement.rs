//! A packet's statements, and their tokens.

use std::ops::Range;

/// One statement, with the changes that are to be made to its text.
pub(super) struct Statement<'a> {
    pub text: &'a [u8],
    /// Without blanks and comments.
    tokens: Vec<Range<usize>>,
    changes: Vec<(Range<usize>, Vec<u8>)>,
}

pub(super) fn statements(mut packet: &[u8]) -> Vec<Statement<'_>> {
    let mut all = Vec::new();
    while !packet.is_empty() {
        let (mut tokens, mut at) = (Vec::new(), 0);
        while at < packet.len() && packet[at] != b';' {
            let (length, counts) = token(&packet[at..]);
            tokens.extend(counts.then_some(at..at + length));
            at += length;
        }
        if !tokens.is_empty() {
            all.push(Statement { text: &packet[..at], tokens, changes: Vec::new() });
        }
        packet = packet.get(at + 1..).unwrap_or_default();
    }
    all
}

/// The length of what begins here, and whether it is a token.
fn token(rest: &[u8]) -> (usize, bool) {
    let in_word = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'@' | b'$' | 0x80..);
    match rest {
        [b'/', b'*', b'!', version @ ..] => {
            (3 + version.iter().take_while(|b| b.is_ascii_digit()).count(), false)
        }
        [b'/', b'*', comment @ ..] => (find(comment, b"*/").map_or(rest.len(), |end| end + 4), false),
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

pub(super) fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len()).position(|window| window == part)
}

/// A string literal that needs no escapes.
pub(super) fn hex(text: &[u8]) -> String {
    let digits =
        text.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|n| char::from_digit(n.into(), 16));
    format!("X'{}'", digits.collect::<String>())
}

impl<'a> Statement<'a> {
    pub fn count(&self) -> usize {
        self.tokens.len()
    }

    /// Empty behind the last one.
    pub fn token(&self, at: usize) -> &'a [u8] {
        self.tokens.get(at).map_or(&[], |token| &self.text[token.clone()])
    }

    /// A token without its quotes.
    pub fn spelled(&self, at: usize) -> String {
        String::from_utf8_lossy(self.token(at)).trim_matches(['`', '\'']).to_owned()
    }

    /// The same in lower case.
    pub fn name(&self, at: usize) -> String {
        self.spelled(at).to_lowercase()
    }

    /// Whether these tokens, with blanks between them, stand here.
    pub fn is(&self, at: usize, words: &str) -> bool {
        words.split(' ').zip(at..).all(|(word, at)| self.token(at).eq_ignore_ascii_case(word.as_bytes()))
    }

    pub fn is_any(&self, at: usize, choices: &[&str]) -> bool {
        choices.iter().any(|words| self.is(at, words))
    }

    pub fn positions(&self, words: &str) -> Vec<usize> {
        let first = words.split(' ').next().unwrap_or_default().len();
        (0..self.count()).filter(|at| self.tokens[*at].len() == first && self.is(*at, words)).collect()
    }

    pub fn is_ddl(&self) -> bool {
        self.is_any(0, &["CREATE", "ALTER", "DROP", "TRUNCATE", "RENAME"])
    }

    pub fn writes_rows(&self) -> bool {
        self.is_any(0, &["INSERT", "REPLACE", "UPDATE", "DELETE"])
    }

    /// The assignments of an UPDATE: the positions of the column and of the first and last token of its value.
    pub fn assignments(&self) -> Vec<(usize, usize, usize)> {
        let mut found = Vec::new();
        let Some(set) = self.positions("SET").first().copied().filter(|_| self.is(0, "UPDATE")) else {
            return found;
        };
        let end = self.positions("WHERE").first().copied().unwrap_or(self.count());
        let mut column = set + 1;
        while column + 2 < end {
            let next = self.item_end(column).min(end);
            found.push((column, column + 2, next - 1));
            column = next + 1;
        }
        found
    }

    /// Where the item of a list ends that begins here: at a comma, a closing parenthesis, or the end.
    pub fn item_end(&self, mut at: usize) -> usize {
        loop {
            at = match self.token(at) {
                b"" | b"," | b")" => return at,
                b"(" => self.closing(at) + 1,
                _ => at + 1,
            };
        }
    }

    /// The parenthesis that closes this one.
    pub fn closing(&self, open: usize) -> usize {
        let mut at = self.item_end(open + 1);
        while self.token(at) == b"," {
            at = self.item_end(at + 1);
        }
        at
    }

    fn span(&self, first: usize, last: usize) -> Range<usize> {
        let end = self.text.len();
        self.tokens.get(first).map_or(end, |t| t.start)..self.tokens.get(last).map_or(end, |t| t.end)
    }

    /// The text from one token to another, with both.
    pub fn between(&self, first: usize, last: usize) -> &'a [u8] {
        &self.text[self.span(first, last)]
    }

    pub fn replace(&mut self, first: usize, last: usize, text: impl Into<Vec<u8>>) {
        self.changes.push((self.span(first, last), text.into()));
    }

    /// The text with all changes.
    pub fn rewritten(&mut self) -> Vec<u8> {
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
