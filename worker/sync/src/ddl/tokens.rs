//! Predicates on SQL tokens.
use dm_schema::lex::Token;

/// Returns whether the token is one of the keywords.
pub(super) fn is_any_keyword(token: &Token<'_>, keywords: &[&str]) -> bool {
    keywords.iter().any(|keyword| token.is_word(keyword))
}

/// Returns whether the tokens contain a call of one of the SQL functions.
pub(super) fn calls_any_function(tokens: &[Token<'_>], functions: &[&str]) -> bool {
    tokens.windows(2).any(|t| is_any_keyword(&t[0], functions) && t[1].is_punct('('))
}
