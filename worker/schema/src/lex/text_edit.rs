//! Replaces byte ranges of a statement.

use std::{borrow::Cow, ops::Range};

use super::token::Token;

/// New text for a byte range of a statement.
pub(crate) struct TextEdit {
    range: Range<usize>,
    text: String,
}

impl TextEdit {
    pub(crate) fn new(range: Range<usize>, text: impl Into<String>) -> Self {
        Self { range, text: text.into() }
    }

    pub(crate) fn replace(token: &Token<'_>, text: impl Into<String>) -> Self {
        Self::new(token.start..token.end, text)
    }

    pub(crate) fn insert(offset: usize, text: impl Into<String>) -> Self {
        Self::new(offset..offset, text)
    }
}

/// Returns `sql` with the edits applied. An edit that starts inside the range of an earlier one is skipped.
pub(crate) fn apply_edits(sql: &str, mut edits: Vec<TextEdit>) -> Cow<'_, str> {
    if edits.is_empty() {
        return Cow::Borrowed(sql);
    }
    edits.sort_by_key(|edit| edit.range.start);

    let mut out = String::with_capacity(sql.len() + 32);
    let mut copied = 0;
    for TextEdit { range, text } in edits {
        if range.start >= copied {
            out.push_str(&sql[copied..range.start]);
            out.push_str(&text);
            copied = range.end;
        }
    }
    out.push_str(&sql[copied..]);
    Cow::Owned(out)
}
