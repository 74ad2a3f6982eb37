//! Splits a line of the interactive mode like google/shlex, which DM's dmctl uses.
//!
//! The `shlex` crate would change the meaning of existing scripts: it keeps most backslashes inside double
//! quotes, and does not treat the carriage return of a CRLF line as whitespace.

/// Splits `line` into arguments, honouring quotes, backslashes and `#` comments. Nothing is expanded.
pub(crate) fn split_arguments(line: &str) -> Result<Vec<String>, &'static str> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match c {
            c if c.is_whitespace() => words.extend(word.take()),
            '#' if word.is_none() => break,
            '\'' => {
                let word = word.get_or_insert_default();
                loop {
                    match chars.next().ok_or("EOF found when expecting closing quote")? {
                        '\'' => break,
                        c => word.push(c),
                    }
                }
            }
            '"' => {
                let word = word.get_or_insert_default();
                loop {
                    match chars.next().ok_or("EOF found when expecting closing quote")? {
                        '"' => break,
                        '\\' => word.push(chars.next().ok_or("EOF found after escape character")?),
                        c => word.push(c),
                    }
                }
            }
            '\\' => {
                let next = chars.next().ok_or("EOF found after escape character")?;
                word.get_or_insert_default().push(next);
            }
            c => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::split_arguments;

    #[test]
    fn quotes_backslashes_and_comments() {
        let cases: [(&str, &[&str]); 5] = [
            ("  query-status  task1 # all of it", &["query-status", "task1"]),
            ("a 'b c' \"d \\\" e\" f\\ g", &["a", "b c", "d \" e", "f g"]),
            ("a'b'\"c\"d ''", &["abcd", ""]),
            ("a#b", &["a#b"]),
            ("# nothing", &[]),
        ];
        for (line, want) in cases {
            assert_eq!(split_arguments(line).unwrap(), want, "{line}");
        }
        assert!(
            split_arguments("a 'b").is_err()
                && split_arguments("\"b").is_err()
                && split_arguments("b\\").is_err()
        );
    }
}
