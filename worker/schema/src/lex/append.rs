//! Concatenates fragments of SQL text.

use super::lexer::is_word_byte;

/// Appends a fragment of SQL, after a space if two tokens would otherwise merge or form a comment marker.
pub(crate) fn append(text: &mut String, fragment: &str) {
    let joins = match (text.bytes().last(), fragment.bytes().next()) {
        (Some(left), Some(right)) if is_word_byte(left) => is_word_byte(right),
        (Some(left @ (b'`' | b'\'' | b'"' | b'-')), Some(right)) => left == right,
        pair => matches!(pair, (Some(b'/'), Some(b'*')) | (Some(b'*'), Some(b'/'))),
    };
    if joins {
        text.push(' ');
    }
    text.push_str(fragment);
}
