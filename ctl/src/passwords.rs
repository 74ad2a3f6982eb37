//! Keeps passwords in arguments out of error messages.

use std::ops::Range;

const MASK: &str = "******";

/// Masks the password in an argument such as `mysql://user:password@host`, even if the URL is malformed.
pub(crate) fn mask_password(word: &str) -> String {
    const PARAMETER: &str = "password=";
    let masked = match password_range(word) {
        Some(range) => format!("{}{MASK}{}", &word[..range.start], &word[range.end..]),
        None => word.to_owned(),
    };
    match masked.to_ascii_lowercase().find(PARAMETER) {
        Some(at) => format!("{}{MASK}", &masked[..at + PARAMETER.len()]),
        None => masked,
    }
}

fn password_range(word: &str) -> Option<Range<usize>> {
    let colon = word.find(':')?;
    let has_scheme = word[colon..].starts_with("://");
    let colon_after_user = if has_scheme { colon + 1 + word[colon + 1..].find(':')? } else { colon };
    let start = colon_after_user + 1;
    if let Some(length) = word[start..].rfind('@') {
        return Some(start..start + length);
    }

    // The shell may have ended the argument at a special character in the password.
    let is_port = word[start..].split(['/', ',', '?']).next()?.parse::<u16>().is_ok();
    let follows_host = word[..start].contains(['@', '[']);
    if has_scheme && !is_port && !follows_host { Some(start..word.len()) } else { None }
}

/// Masks the passwords of those `words` that `text` quotes.
pub(crate) fn mask_quoted_arguments(text: &str, words: &[String]) -> String {
    let values = words.iter().map(|word| match word.split_once('=') {
        Some((flag, value)) if flag.starts_with('-') => value,
        _ => word.as_str(),
    });
    // A flag that takes a list quotes only one of its items.
    let values = values.flat_map(|value| std::iter::once(value).chain(value.split(',')));
    let mut text = text.to_owned();
    for value in values {
        text = text.replace(value, &mask_password(value));
    }
    text
}
