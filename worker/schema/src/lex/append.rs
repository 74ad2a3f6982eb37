//! Joining pieces of SQL text.

use super::lexer::is_word_byte;

/// Appends a piece, behind a blank where two tokens would otherwise become one or begin a comment.
pub(crate) fn append(text: &mut String, piece: &str) {
    let joins = match (text.bytes().last(), piece.bytes().next()) {
        (Some(left), Some(right)) if is_word_byte(left) => is_word_byte(right),
        (Some(left @ (b'`' | b'\'' | b'"' | b'-')), Some(right)) => left == right,
        pair => matches!(pair, (Some(b'/'), Some(b'*')) | (Some(b'*'), Some(b'/'))),
    };
    if joins {
        text.push(' ');
    }
    text.push_str(piece);
}
