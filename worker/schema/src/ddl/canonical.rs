//! Canonical text by splicing spans.

use super::source::Source;
use super::statement::{DdlClass, DdlKind, DdlStatement, NameSpan};
use crate::lex::{ExecutableComment, Token, TokenKind, append};
use crate::name::TableName;
use crate::quote::{quote_identifier, quote_string};

/// A change to the original text.
enum Splice {
    Name(TableName),
    Text(String),
}

/// Collects changes to one statement's text and builds the result.
pub(super) struct Splicer<'t, 'a> {
    sql: &'a str,
    tokens: &'t [Token<'a>],
    comments: &'t [ExecutableComment],
    splices: Vec<(usize, usize, Splice)>,
    /// The table whose columns the statement names.
    table: Option<TableName>,
}

impl<'t, 'a> Splicer<'t, 'a> {
    pub fn new(source: &Source<'t, 'a>) -> Self {
        let Source { sql, tokens, comments, .. } = *source;
        Splicer { sql, tokens, comments, splices: Vec::new(), table: None }
    }

    /// A table name at `start..end`, replaced by its qualified form. An empty span inserts it.
    pub fn name(&mut self, start: usize, end: usize, name: TableName) {
        self.splices.push((start, end, Splice::Name(name)));
    }

    /// The statement defines columns of this table. Where it names them with the table's name before them, that is removed: the table
    /// may have another one at the target.
    pub fn defines(&mut self, table: TableName) {
        self.table = Some(table);
    }

    /// The name of a sequence, and the first token of what asks it for a value: `NEXT VALUE FOR s` becomes `NEXTVAL(s)`, whose words are no names.
    pub fn sequence(&mut self, first: &Token<'_>, sequence: super::names::Named) {
        if first.is_word("NEXT") || first.is_word("PREVIOUS") {
            let function = if first.is_word("NEXT") { "NEXTVAL(" } else { "LASTVAL(" };
            self.splices.push((first.start, sequence.start, Splice::Text(function.to_owned())));
            self.splices.push((sequence.end, sequence.end, Splice::Text(")".to_owned())));
        }
        self.name(sequence.start, sequence.end, sequence.name);
    }

    /// Removes `start..end`.
    pub fn remove(&mut self, start: usize, end: usize) {
        self.splices.push((start, end, Splice::Text(String::new())));
    }

    /// Builds the statement from the tokens' first to last byte.
    pub fn build(mut self, kind: DdlKind, class: DdlClass) -> DdlStatement {
        self.normalise_quotes();
        self.unqualify();
        self.splices.sort_by_key(|s| (s.0, s.1));
        let (begin, end) = self.extent();
        let (mut text, mut names, mut tables) = (self.opening(begin), Vec::new(), Vec::new());
        let mut at = begin;
        for (start, stop, splice) in std::mem::take(&mut self.splices) {
            if start < at || start > end {
                continue; // inside a span that was replaced already, or cut off
            }
            append(&mut text, &self.sql[at..start]);
            at = stop.min(end);
            // A comment may begin or end within what is replaced.
            for mark in self.comments.iter().flat_map(|comment| [&comment.open, &comment.close]) {
                if (start..at).contains(&mark.start) {
                    text.extend([" ", &self.sql[mark.clone()], " "]);
                }
            }
            match splice {
                Splice::Name(name) => {
                    let quoted = name.quoted();
                    append(&mut text, &quoted);
                    let (from, to) = (text.len() - quoted.len(), text.len());
                    names.push(NameSpan { start: from, end: to, table: tables.len() });
                    tables.push(name);
                    if start == stop {
                        text.push(' ');
                    }
                }
                Splice::Text(t) => append(&mut text, &t),
            }
        }
        append(&mut text, &self.sql[at..end]);
        text.push_str(&self.closing(end));
        DdlStatement::new(kind, class, tables, text.trim_end().to_owned(), names)
    }

    /// From the first token to the last one that is not removed.
    fn extent(&self) -> (usize, usize) {
        let removed = |token: &Token<'_>| {
            self.splices.iter().any(|(from, to, splice)| {
                matches!(splice, Splice::Text(t) if t.is_empty()) && (*from..*to).contains(&token.start)
            })
        };
        let begin = self.tokens.first().map_or(0, |token| token.start);
        (begin, self.tokens.iter().rfind(|token| !removed(token)).map_or(begin, |token| token.end))
    }

    /// The executable comment that a token's first byte or end stands in.
    fn comment_at(&self, at: usize) -> Option<&ExecutableComment> {
        self.comments.iter().find(|comment| (comment.open.end..=comment.close.start).contains(&at))
    }

    /// The mark of the executable comment that the statement begins in.
    fn opening(&self, begin: usize) -> String {
        self.comment_at(begin).map_or_else(String::new, |ExecutableComment { open, .. }| {
            [&self.sql[open.clone()], blanks(&self.sql[open.end..begin])].concat()
        })
    }

    /// The end of the executable comment that the statement ends in.
    fn closing(&self, end: usize) -> String {
        self.comment_at(end)
            .map_or_else(String::new, |comment| [blanks(&self.sql[end..comment.close.start]), "*/"].concat())
    }

    /// `t.a`, `d.t.a` and MariaDB's `.a` become `a`, in quotes: behind a dot a reserved word is a name too.
    fn unqualify(&mut self) {
        let Some(table) = self.table.take() else { return };
        let is = |at: usize, name: &str| {
            self.tokens.get(at).and_then(Token::identifier).is_some_and(|own| own.eq_ignore_ascii_case(name))
        };
        let dot = |at: usize| self.tokens.get(at).is_some_and(|t| t.is_punct('.'));
        // After these words a dot begins the name of a column.
        let leads = |at: usize| {
            let token = self.tokens.get(at);
            let words = ["ADD", "COLUMN", "MODIFY", "CHANGE", "DROP", "ALTER", "EXISTS"];
            token.is_some_and(|t| t.identifier().is_none() || words.iter().any(|word| t.is_word(word)))
        };
        let mut removed = Vec::new();
        let mut at = 0;
        while at < self.tokens.len() {
            let length = if is(at, &table.schema) && dot(at + 1) && is(at + 2, &table.table) && dot(at + 3) {
                4
            } else if is(at, &table.table) && dot(at + 1) {
                2
            } else {
                usize::from(dot(at) && !dot(at.wrapping_sub(1)))
            };
            match self.tokens.get(at + length).filter(|t| length > 0 && t.identifier().is_some()) {
                Some(column) => {
                    removed.push((self.tokens[at].start, column));
                    at += length + 1;
                }
                None => {
                    let name = !leads(at);
                    at += 1;
                    // Whatever else is qualified stays as it is.
                    while name && dot(at) {
                        at += 2;
                    }
                }
            }
        }
        for (start, column) in removed {
            let within = |(from, to, _): &(usize, usize, Splice)| start < *to && *from < column.end;
            if self.splices.iter().any(|splice| within(splice) && matches!(splice.2, Splice::Name(_))) {
                continue;
            }
            self.splices.retain(|splice| !within(splice));
            let name = quote_identifier(&column.identifier().unwrap_or_default());
            self.splices.push((start, column.end, Splice::Text(name)));
        }
    }

    /// Identifiers in double quotes and strings in which backslashes do not escape get our own sessions' form.
    fn normalise_quotes(&mut self) {
        for token in self.tokens {
            if self.splices.iter().any(|s| s.0 <= token.start && token.end <= s.1) {
                continue;
            }
            let new = match token.kind {
                TokenKind::QuotedIdent if token.text.starts_with('"') => {
                    token.identifier().map(|name| quote_identifier(&name))
                }
                TokenKind::Str { backslash: false } if token.text.contains('\\') => {
                    token.string_value().map(|value| quote_string(&value))
                }
                _ => None,
            };
            if let Some(new) = new {
                self.splices.push((token.start, token.end, Splice::Text(new)));
            }
        }
    }
}

/// Blanks as they are; one blank for anything else.
fn blanks(gap: &str) -> &str {
    if gap.trim_ascii().is_empty() { gap } else { " " }
}

/// A statement whose text is made here from names alone, such as one table of a DROP TABLE.
/// `parts` are pieces of text with a name after each but the last.
pub(super) fn compose(
    kind: DdlKind,
    class: DdlClass,
    parts: &[&str],
    tables: Vec<TableName>,
) -> DdlStatement {
    let (mut text, mut names) = (String::new(), Vec::new());
    for (i, part) in parts.iter().enumerate() {
        text.push_str(part);
        if let Some(table) = tables.get(i) {
            let start = text.len();
            text.push_str(&table.quoted());
            names.push(NameSpan { start, end: text.len(), table: i });
        }
    }
    DdlStatement::new(kind, class, tables, text, names)
}

/// A statement that is passed on as it is, without names.
pub(super) fn plain(kind: DdlKind, sql: &str) -> DdlStatement {
    DdlStatement::new(kind, DdlClass::Neither, Vec::new(), sql.to_owned(), Vec::new())
}
