//! DM's name patterns.

use regex::{Regex, RegexBuilder};
use regex_syntax::hir::{Class, Hir, HirKind};

/// An invalid rule, or a table that matches several route rules.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    /// A regular expression is invalid.
    #[error("pattern {pattern:?} is not a valid regular expression: {reason}")]
    Regex {
        /// The pattern from the task file.
        pattern: String,
        /// The error from the regular expression compiler.
        reason: String,
    },
    /// A rule without a schema pattern or target.
    #[error("rule {index}: {what}")]
    Rule {
        /// The zero-based position of the rule.
        index: usize,
        /// The description of the error.
        what: &'static str,
    },
    /// Several route rules of the same level match one table.
    #[error("{schema}.{table} matches more than one route rule: {first} and {second}")]
    Ambiguous {
        /// Source schema.
        schema: String,
        /// Source table, empty for a schema.
        table: String,
        /// The first matching rule.
        first: String,
        /// The second matching rule.
        second: String,
    },
}

/// One compiled pattern: `~regex`, or a name with `*`, `?` and `[a-z]`, `[!a-z]`.
#[derive(Debug, Clone)]
pub(super) struct Pattern {
    kind: PatternKind,
    case_sensitive: bool,
}

#[derive(Debug, Clone)]
enum PatternKind {
    Exact(String),
    Regex(Regex),
}

impl Pattern {
    pub(super) fn new(text: &str, case_sensitive: bool) -> Result<Self, FilterError> {
        let expression = match text.strip_prefix('~') {
            Some(expression) => Some(expression.to_owned()),
            None if text.contains(['*', '?', '[']) => Some(wildcard_to_regex(text)),
            None => None,
        };

        let kind = match expression {
            Some(expression) => RegexBuilder::new(&expression)
                .case_insensitive(!case_sensitive)
                .build()
                .map(PatternKind::Regex)
                .map_err(|e| FilterError::Regex { pattern: text.to_owned(), reason: e.to_string() })?,
            None if case_sensitive => PatternKind::Exact(text.to_owned()),
            None => PatternKind::Exact(text.to_lowercase()),
        };
        Ok(Pattern { kind, case_sensitive })
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        match &self.kind {
            PatternKind::Exact(exact) if self.case_sensitive => exact == name,
            PatternKind::Exact(exact) => *exact == name.to_lowercase(),
            PatternKind::Regex(regex) => regex.is_match(name),
        }
    }

    /// Returns whether the pattern is a literal name.
    pub(super) fn is_exact(&self) -> bool {
        matches!(self.kind, PatternKind::Exact(_))
    }

    /// Returns an example of a matching name, with which other rules can be tested, or `None` if none is
    /// found.
    pub(super) fn sample(&self) -> Option<String> {
        let name = match &self.kind {
            PatternKind::Exact(exact) => exact.clone(),
            PatternKind::Regex(regex) => sample_match(&regex_syntax::parse(regex.as_str()).ok()?),
        };
        (!name.is_empty() && self.matches(&name)).then_some(name)
    }
}

/// Builds a short string that is likely to match a parsed regular expression.
fn sample_match(hir: &Hir) -> String {
    /// The maximum length of a database or table name.
    const MAX_NAME_CHARS: u32 = 64;
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) => String::new(),
        HirKind::Literal(literal) => String::from_utf8_lossy(&literal.0).into_owned(),
        HirKind::Class(Class::Unicode(class)) => {
            let has = |c: &char| class.iter().any(|range| (range.start()..=range.end()).contains(c));
            let first = || class.iter().next().map(|range| range.start());
            ['x', 'X', '1', '_'].into_iter().find(has).or_else(first).into_iter().collect()
        }
        HirKind::Class(Class::Bytes(_)) => String::new(),
        HirKind::Repetition(part) => {
            let times = part.min.max(part.max.unwrap_or(1).min(1)).min(MAX_NAME_CHARS);
            sample_match(&part.sub).repeat(times as usize)
        }
        HirKind::Capture(part) => sample_match(&part.sub),
        HirKind::Concat(parts) => parts.iter().map(sample_match).collect(),
        HirKind::Alternation(parts) => parts.first().map(sample_match).unwrap_or_default(),
    }
}

/// Converts a wildcard pattern to an anchored regular expression. `*` matches any text, `?` one character,
/// `[..]` a character of a class, and `[!..]` any other character.
fn wildcard_to_regex(text: &str) -> String {
    let mut out = String::from("(?s)^");
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        match c {
            '*' => out.push_str(".*"),
            '?' => out.push('.'),
            '[' => match rest.find(']').filter(|end| *end > 0) {
                Some(end) => {
                    push_character_class(&mut out, &rest[..end]);
                    rest = &rest[end + 1..];
                }
                None => out.push_str("\\["),
            },
            c => out.push_str(&regex::escape(c.encode_utf8(&mut [0; 4]))),
        }
    }

    out.push('$');
    out
}

/// Appends the content of a wildcard's `[..]` as a class of a regular expression.
fn push_character_class(out: &mut String, content: &str) {
    let (opening, members) = match content.strip_prefix('!') {
        Some(members) if !members.is_empty() => ("[^", members),
        _ => ("[", content),
    };

    out.push_str(opening);
    for c in members.chars() {
        if c != '-' && !c.is_alphanumeric() {
            out.push('\\');
        }
        out.push(c);
    }
    out.push(']');
}
