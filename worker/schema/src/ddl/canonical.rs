//! Builds the canonical text of a statement by replacing byte ranges of the original text.

use std::ops::Range;

use super::{
    input::ParserInput,
    statement::{DdlClass, DdlKind, DdlStatement, NameSpan},
};
use crate::{
    lex::{ExecutableComment, Token, TokenKind, append},
    name::TableName,
    quote::{quote_identifier, quote_string},
};

/// A change to the original text.
struct Splice {
    /// The replaced bytes. An empty range inserts the replacement.
    range: Range<usize>,
    replacement: Replacement,
}

enum Replacement {
    Name(TableName),
    Text(String),
}

/// A column name that has a qualifier.
struct QualifiedColumn {
    /// The bytes of the name, with its qualifier.
    range: Range<usize>,
    name: String,
}

/// Collects changes to one statement's text and builds the result.
pub(super) struct Splicer<'t, 'a> {
    sql: &'a str,
    tokens: &'t [Token<'a>],
    comments: &'t [ExecutableComment],
    splices: Vec<Splice>,
    /// The table whose columns the statement names.
    table: Option<TableName>,
}

impl<'t, 'a> Splicer<'t, 'a> {
    pub(super) fn new(source: &ParserInput<'t, 'a>) -> Self {
        let ParserInput { sql, tokens, comments, .. } = *source;
        Splicer { sql, tokens, comments, splices: Vec::new(), table: None }
    }

    /// Replaces the table name at `start..end` with its qualified form. An empty range inserts the name.
    pub(super) fn replace_name(&mut self, start: usize, end: usize, name: TableName) {
        self.splices.push(Splice { range: start..end, replacement: Replacement::Name(name) });
    }

    fn replace_text(&mut self, range: Range<usize>, text: impl Into<String>) {
        self.splices.push(Splice { range, replacement: Replacement::Text(text.into()) });
    }

    /// Records that the statement defines columns of `table`. The table qualifier is removed from their
    /// names, because the table may have a different name on the target.
    pub(super) fn set_defined_table(&mut self, table: TableName) {
        self.table = Some(table);
    }

    /// Qualifies the name of a sequence in the expression that starts with `first`. `NEXT VALUE FOR s`
    /// becomes `NEXTVAL(s)`, which has no keywords that could be mistaken for identifiers.
    pub(super) fn replace_sequence(&mut self, first: &Token<'_>, sequence: super::names::SpannedName) {
        if first.is_word("NEXT") || first.is_word("PREVIOUS") {
            let function = if first.is_word("NEXT") { "NEXTVAL(" } else { "LASTVAL(" };
            self.replace_text(first.start..sequence.start, function);
            self.replace_text(sequence.end..sequence.end, ")");
        }
        self.replace_name(sequence.start, sequence.end, sequence.name);
    }

    /// Removes `start..end`.
    pub(super) fn remove(&mut self, start: usize, end: usize) {
        self.replace_text(start..end, "");
    }

    /// Applies the changes and builds the statement. Text before the first token and after the last token is
    /// dropped.
    pub(super) fn build(mut self, kind: DdlKind, class: DdlClass) -> DdlStatement {
        self.normalise_quotes();
        self.unqualify_columns();
        self.splices.sort_by_key(|splice| (splice.range.start, splice.range.end));

        let (begin, end) = self.extent();
        let mut text = self.comment_opening(begin);
        let mut names = Vec::new();
        let mut tables = Vec::new();
        let mut at = begin;
        for Splice { range, replacement } in std::mem::take(&mut self.splices) {
            let start = range.start;
            if start < at || start > end {
                continue; // The range is already replaced, or lies after the end of the statement.
            }
            append(&mut text, &self.sql[at..start]);
            at = range.end.min(end);

            // An executable comment may start or end inside the replaced range, so keep its markers.
            for mark in self.comments.iter().flat_map(|comment| [&comment.open, &comment.close]) {
                if (start..at).contains(&mark.start) {
                    text.extend([" ", &self.sql[mark.clone()], " "]);
                }
            }

            match replacement {
                Replacement::Name(name) => {
                    let quoted = name.quoted();
                    append(&mut text, &quoted);
                    names.push(NameSpan {
                        start: text.len() - quoted.len(),
                        end: text.len(),
                        table: tables.len(),
                    });
                    tables.push(name);
                    if range.is_empty() {
                        text.push(' ');
                    }
                }
                Replacement::Text(new) => append(&mut text, &new),
            }
        }

        append(&mut text, &self.sql[at..end]);
        text.push_str(&self.comment_closing(end));
        DdlStatement::new(kind, class, tables, text.trim_end().to_owned(), names)
    }

    /// Returns the byte range from the first token to the last token that is not removed.
    fn extent(&self) -> (usize, usize) {
        let removed = |token: &Token<'_>| {
            self.splices.iter().any(|splice| {
                matches!(&splice.replacement, Replacement::Text(text) if text.is_empty())
                    && splice.range.contains(&token.start)
            })
        };
        let begin = self.tokens.first().map_or(0, |token| token.start);
        (begin, self.tokens.iter().rfind(|token| !removed(token)).map_or(begin, |token| token.end))
    }

    /// Returns the executable comment that contains the byte offset `at`.
    fn comment_at(&self, at: usize) -> Option<&ExecutableComment> {
        self.comments.iter().find(|comment| (comment.open.end..=comment.close.start).contains(&at))
    }

    /// Returns the opening marker of the executable comment in which the statement starts, or an empty
    /// string.
    fn comment_opening(&self, begin: usize) -> String {
        self.comment_at(begin).map_or_else(String::new, |ExecutableComment { open, .. }| {
            [&self.sql[open.clone()], whitespace_or_space(&self.sql[open.end..begin])].concat()
        })
    }

    /// Returns the closing marker of the executable comment in which the statement ends, or an empty string.
    fn comment_closing(&self, end: usize) -> String {
        self.comment_at(end).map_or_else(String::new, |comment| {
            [whitespace_or_space(&self.sql[end..comment.close.start]), "*/"].concat()
        })
    }

    /// Replaces `t.a`, `d.t.a` and MariaDB's `.a` with the quoted column name. The quotes are needed because
    /// a reserved word is a valid identifier after a dot.
    fn unqualify_columns(&mut self) {
        let Some(table) = self.table.take() else { return };

        for column in self.qualified_columns(&table) {
            let overlaps = |splice: &Splice| {
                column.range.start < splice.range.end && splice.range.start < column.range.end
            };
            let is_table_name = self
                .splices
                .iter()
                .any(|splice| overlaps(splice) && matches!(splice.replacement, Replacement::Name(_)));
            if !is_table_name {
                self.splices.retain(|splice| !overlaps(splice));
                self.replace_text(column.range, quote_identifier(&column.name));
            }
        }
    }

    /// Finds the names that are qualified with `table`, or only with a dot.
    fn qualified_columns(&self, table: &TableName) -> Vec<QualifiedColumn> {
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

        let mut found = Vec::new();
        let mut at = 0;
        while at < self.tokens.len() {
            let qualifier_tokens =
                if is(at, &table.schema) && dot(at + 1) && is(at + 2, &table.table) && dot(at + 3) {
                    4
                } else if is(at, &table.table) && dot(at + 1) {
                    2
                } else {
                    usize::from(dot(at) && !dot(at.wrapping_sub(1)))
                };

            if qualifier_tokens > 0
                && let Some(column) = self.tokens.get(at + qualifier_tokens)
                && let Some(name) = column.identifier()
            {
                found.push(QualifiedColumn {
                    range: self.tokens[at].start..column.end,
                    name: name.into_owned(),
                });
                at += qualifier_tokens + 1;
                continue;
            }

            // Other qualified names are left unchanged.
            let is_name = !leads(at);
            at += 1;
            while is_name && dot(at) {
                at += 2;
            }
        }
        found
    }

    /// Rewrites identifiers and strings for a session without ANSI_QUOTES and NO_BACKSLASH_ESCAPES.
    fn normalise_quotes(&mut self) {
        for token in self.tokens {
            if self
                .splices
                .iter()
                .any(|splice| splice.range.start <= token.start && token.end <= splice.range.end)
            {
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
                self.replace_text(token.start..token.end, new);
            }
        }
    }
}

/// Returns `gap` if it contains only whitespace, and a single space otherwise.
fn whitespace_or_space(gap: &str) -> &str {
    if gap.trim_ascii().is_empty() { gap } else { " " }
}

/// Builds a statement by appending each of `tables` to the text in `parts` with the same index. An example is
/// the statement for one table of a multi-table DROP TABLE.
pub(super) fn compose_statement(
    kind: DdlKind,
    class: DdlClass,
    parts: &[&str],
    tables: Vec<TableName>,
) -> DdlStatement {
    let mut text = String::new();
    let mut names = Vec::new();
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

/// Builds a statement that keeps its original text and names no tables.
pub(super) fn verbatim_statement(kind: DdlKind, sql: &str) -> DdlStatement {
    DdlStatement::new(kind, DdlClass::Neither, Vec::new(), sql.to_owned(), Vec::new())
}
