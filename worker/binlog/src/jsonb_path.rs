//! Paths of JSON diffs, as the server prints them: `$.name."other name"[3]`.

use std::borrow::Cow;

use crate::error::DecodeError;

/// One step of a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PathLeg<'a> {
    /// A member of an object.
    Member(Cow<'a, [u8]>),
    /// A cell of an array, counted from its start.
    Cell(usize),
    /// A cell of an array, counted backwards from the last cell.
    FromLast(usize),
}

impl PathLeg<'_> {
    /// Returns the index that this path step selects in an array of length `len`, or `None` for an object
    /// member or a cell before the start. The index may be beyond the end.
    pub(crate) fn index(&self, len: usize) -> Option<usize> {
        match *self {
            Self::Member(_) => None,
            Self::Cell(n) => Some(n),
            Self::FromLast(n) => len.checked_sub(n.checked_add(1)?),
        }
    }
}

/// Parses a JSON path without wildcards into its legs. `base` is the offset to report in an error.
pub(crate) fn parse(path: &[u8], base: usize) -> Result<Vec<PathLeg<'_>>, DecodeError> {
    let invalid = || DecodeError::invalid(base, "path in a partial JSON update");
    let mut rest = path.strip_prefix(b"$").ok_or_else(invalid)?;
    let mut legs = Vec::new();
    while !rest.is_empty() {
        let (leg, after) = split_first_leg(rest).ok_or_else(invalid)?;
        legs.push(leg);
        rest = after;
    }
    Ok(legs)
}

/// Returns the leg at the start of `text` and the text after it, or `None` if the leg is malformed.
fn split_first_leg(text: &[u8]) -> Option<(PathLeg<'_>, &[u8])> {
    match text {
        [b'[', tail @ ..] => {
            let end = tail.iter().position(|b| *b == b']')?;
            Some((parse_array_index(&tail[..end])?, &tail[end + 1..]))
        }
        [b'.', b'"', quoted @ ..] => {
            let (name, rest) = unquote(quoted)?;
            Some((PathLeg::Member(name), rest))
        }
        [b'.', tail @ ..] => {
            let end = tail.iter().position(|b| matches!(b, b'.' | b'[')).unwrap_or(tail.len());
            let (name, rest) = tail.split_at(end);
            if name.is_empty() || name.contains(&b'*') {
                return None;
            }
            Some((PathLeg::Member(Cow::Borrowed(name)), rest))
        }
        _ => None,
    }
}

/// Parses the text between the brackets of a JSON path: `N`, `last` or `last-N`.
fn parse_array_index<'a>(text: &[u8]) -> Option<PathLeg<'a>> {
    let number = |digits: &[u8]| {
        if !digits.iter().all(u8::is_ascii_digit) {
            return None;
        }
        std::str::from_utf8(digits).ok()?.parse::<usize>().ok()
    };
    match text.strip_prefix(b"last") {
        None => number(text).map(PathLeg::Cell),
        Some(b"") => Some(PathLeg::FromLast(0)),
        Some(back) => number(back.strip_prefix(b"-")?).map(PathLeg::FromLast),
    }
}

/// Unescapes a JSON string whose opening quote has been consumed. Returns the string and the text after the
/// closing quote, or `None` if it is malformed.
fn unquote(text: &[u8]) -> Option<(Cow<'_, [u8]>, &[u8])> {
    let plain = text.iter().position(|b| matches!(b, b'"' | b'\\'))?;
    if text[plain] == b'"' {
        return Some((Cow::Borrowed(&text[..plain]), &text[plain + 1..]));
    }

    let mut out = text[..plain].to_vec();
    let mut rest = &text[plain..];
    loop {
        let (head, tail) = rest.split_first()?;
        rest = tail;
        match head {
            b'"' => return Some((Cow::Owned(out), rest)),
            b'\\' => {
                let (escaped, tail) = rest.split_first()?;
                rest = tail;
                match escaped {
                    b'"' | b'\\' | b'/' => out.push(*escaped),
                    b'b' => out.push(8),
                    b'f' => out.push(12),
                    b'n' => out.push(b'\n'),
                    b'r' => out.push(b'\r'),
                    b't' => out.push(b'\t'),
                    b'u' => {
                        // The server escapes control characters only: no surrogates.
                        let digits = std::str::from_utf8(rest.get(..4)?).ok()?;
                        if !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
                            return None;
                        }
                        let code = u32::from_str_radix(digits, 16).ok()?;
                        out.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
                        rest = &rest[4..];
                    }
                    _ => return None,
                }
            }
            byte => out.push(*byte),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str) -> PathLeg<'_> {
        PathLeg::Member(Cow::Borrowed(name.as_bytes()))
    }

    #[test]
    fn parses_every_kind_of_leg() {
        assert_eq!(parse(b"$", 0).unwrap(), []);
        let path = br#"$.a."b c\"\\\u0001"[12][last][last-3].d"#;
        assert_eq!(
            parse(path, 0).unwrap(),
            [
                member("a"),
                member("b c\"\\\u{1}"),
                PathLeg::Cell(12),
                PathLeg::FromLast(0),
                PathLeg::FromLast(3),
                member("d")
            ]
        );
        assert_eq!(parse(br#"$."""#, 0).unwrap(), [member("")]);
    }

    #[test]
    fn invalid_and_wildcard_paths_are_rejected() {
        let wrong =
            ["", "a", "$.", "$a", "$[", "$[]", "$[-1]", "$[*]", "$.*", "$**.a", "$.\"a", "$[1]x", "$[+1]"];
        for path in wrong {
            assert!(parse(path.as_bytes(), 0).is_err(), "{path}");
        }
    }
}
