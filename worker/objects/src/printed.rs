//! Splits the output of `SHOW CREATE` around the parts that the task replaces: the definer, the names, and an event's
//! status. All other clauses are kept without being understood, because newer servers add some.
use dm_schema::lex::{Cursor, Token};

use super::kind::ObjectKind;

const TIMINGS: [&str; 2] = ["BEFORE", "AFTER"];
const EVENTS: [&str; 3] = ["INSERT", "UPDATE", "DELETE"];
/// The words that connect a trigger's events and columns.
const CONNECTIVES: [&str; 2] = ["OF", "OR"];

/// The parts of a CREATE statement, with the meaning of the fields of `Definition`.
#[derive(Debug, PartialEq)]
pub(crate) struct PrintedParts {
    pub before_definer: String,
    pub after_definer: String,
    /// The clauses between a trigger's name and `ON`.
    pub action: Option<String>,
    pub body: String,
}

impl PrintedParts {
    /// Returns `None` if the statement lacks a part that every object of this kind has.
    pub(crate) fn parse(kind: ObjectKind, text: &str, tokens: &[Token<'_>]) -> Option<Self> {
        let keywords: Vec<&str> = kind.keyword().split(' ').collect();
        let keyword = find_words(tokens, &keywords)?;
        let (before_definer, after_definer) = split_at_definer(&tokens[..keyword])?;

        let named = &tokens[keyword + keywords.len()..];
        let mut action = None;
        let body = match kind {
            ObjectKind::Trigger => {
                let timing = named
                    .windows(2)
                    .position(|pair| is_any(&pair[0], &TIMINGS) && is_any(&pair[1], &EVENTS))?;
                let on = timing + find_words(&named[timing..], &["ON"])?;
                action = Some(action_text(&named[timing..on]));
                trigger_body(text, &named[on + 1..])?
            }
            ObjectKind::Event => event_body(text, named)?,
            _ => text[after_name(named)?..].to_owned(),
        };

        Some(Self {
            before_definer: header_text(before_definer),
            after_definer: header_text(after_definer),
            action,
            // MySQL 8.0 can store the delimiter with the body, so it is removed.
            body: body.trim_end_matches(|c: char| c == ';' || c.is_ascii_whitespace()).to_owned(),
        })
    }
}

/// Returns the clauses before and after the definer. `header` begins with CREATE, and ends before the object's keyword.
fn split_at_definer<'t, 'a>(header: &'t [Token<'a>]) -> Option<(&'t [Token<'a>], &'t [Token<'a>])> {
    let mut cursor = Cursor::new(header);
    cursor.eat_word("CREATE");
    cursor.eat_words(&["OR", "REPLACE"]);
    let clauses = &header[cursor.index()..];

    let Some(definer) =
        clauses.windows(2).position(|pair| pair[0].is_word("DEFINER") && pair[1].is_punct('='))
    else {
        return Some(clauses.split_at(find_words(clauses, &["SQL", "SECURITY"]).unwrap_or(0)));
    };
    let mut cursor = Cursor::new(clauses);
    cursor.seek(definer + 2);
    cursor.take()?;
    // A role of MariaDB has no host.
    if cursor.eat_punct('@') {
        cursor.take()?;
    }
    Some((&clauses[..definer], &clauses[cursor.index()..]))
}

/// Joins tokens without their comments, and appends the space that separates them from the next clause.
fn header_text(tokens: &[Token<'_>]) -> String {
    if tokens.is_empty() {
        return String::new();
    }
    format!("{} ", Cursor::new(tokens).text(0, tokens.len()))
}

/// Normalises a trigger's action, such as `before insert`, to `BEFORE INSERT`. MariaDB prints it as its author has
/// typed it. Fingerprints contain the action, so without further clauses it must equal the timing and the event in
/// `information_schema`.
fn action_text(tokens: &[Token<'_>]) -> String {
    let mut text = String::new();
    for token in tokens {
        if !text.is_empty() && !token.is_punct(',') {
            text.push(' ');
        }
        if is_any(token, &TIMINGS) || is_any(token, &EVENTS) || is_any(token, &CONNECTIVES) {
            text.push_str(&token.text.to_ascii_uppercase());
        } else {
            text.push_str(token.text);
        }
    }
    text
}

/// Returns the text after a trigger's table, with which `tokens` begin.
fn trigger_body(text: &str, tokens: &[Token<'_>]) -> Option<String> {
    let for_each_row = find_words(tokens, &["FOR", "EACH", "ROW"])?;
    let starts_clause =
        |pair: &[Token<'_>]| pair[0].end < pair[1].start && !pair[0].is_punct('.') && !pair[1].is_punct('.');
    let clauses = tokens[..for_each_row].windows(2).position(starts_clause).map_or(for_each_row, |at| at + 1);

    let statement = text[tokens[for_each_row + 2].end..].trim_ascii_start();
    Some(format!("{}FOR EACH ROW {statement}", header_text(&tokens[clauses..for_each_row])))
}

/// Returns the text after an event's name, with which `tokens` begin. Its status becomes DISABLE.
fn event_body(text: &str, tokens: &[Token<'_>]) -> Option<String> {
    let mut cursor = Cursor::new(tokens);
    cursor.seek(find_words(tokens, &["PRESERVE"])? + 1);
    let status = cursor.peek()?.start;
    cursor.eat_any_word(&["ENABLE", "DISABLE"]);
    if !cursor.eat_words(&["ON", "SLAVE"]) {
        cursor.eat_words(&["ON", "REPLICA"]);
    }
    Some(format!("{}DISABLE {}", &text[after_name(tokens)?..status], &text[cursor.peek()?.start..]))
}

/// Returns the offset of the text that follows the name with which `tokens` begin.
fn after_name(tokens: &[Token<'_>]) -> Option<usize> {
    let mut cursor = Cursor::new(tokens);
    cursor.take()?;
    if cursor.eat_punct('.') {
        cursor.take()?;
    }
    Some(cursor.offset())
}

fn is_any(token: &Token<'_>, words: &[&str]) -> bool {
    words.iter().any(|word| token.is_word(word))
}

/// Returns the index at which these unquoted words first follow each other.
fn find_words(tokens: &[Token<'_>], words: &[&str]) -> Option<usize> {
    tokens.windows(words.len()).position(|run| run.iter().zip(words).all(|(token, word)| token.is_word(word)))
}

#[cfg(test)]
mod tests {
    use dm_schema::{SqlMode, lex::tokenize};

    use super::{ObjectKind::*, *};

    #[test]
    fn every_clause_but_definer_name_and_status_is_kept() {
        // The plain cases are what release 0.4.0 has hashed.
        for (kind, text, expected) in [
            (
                View,
                "CREATE ALGORITHM=MERGE DEFINER=`a`@`%` SQL SECURITY INVOKER VIEW `d`.`v` AS select 1",
                "ALGORITHM=MERGE |SQL SECURITY INVOKER ||AS select 1",
            ),
            (
                View,
                "CREATE ALGORITHM=MERGE EARLY DEFINER=`role` SQL SECURITY DEFINER JSON DUALITY VIEW `v` AS select 1",
                "ALGORITHM=MERGE EARLY |SQL SECURITY DEFINER JSON DUALITY ||AS select 1",
            ),
            (Function, "CREATE DEFINER=``@`` AGGREGATE FUNCTION `f`() RETURN 1;", "|AGGREGATE ||() RETURN 1"),
            (PackageBody, "CREATE DEFINER=`a`@`%` LATE PACKAGE BODY `p` AS END", "|LATE ||AS END"),
            (
                Trigger,
                "CREATE DEFINER=`a`@`%` trigger if not exists d.after /* c */ before\ninsert on d . 1t for each row  DO 1",
                "||BEFORE INSERT|FOR EACH ROW DO 1",
            ),
            (
                Trigger,
                "CREATE TRIGGER g AFTER DELETE ON d.1t FOR EACH ROW DO 1",
                "||AFTER DELETE|FOR EACH ROW DO 1",
            ),
            (
                Trigger,
                "CREATE DEFINER=`a`@`%` trigger g before insert or update of a ,`on` -- c\n on t LATE 1 for each row DO 1",
                "||BEFORE INSERT OR UPDATE OF a, `on`|LATE 1 FOR EACH ROW DO 1",
            ),
            (
                Event,
                "CREATE DEFINER=`a`@`%` EVENT `e` ON SCHEDULE AT 1 ON COMPLETION PRESERVE DISABLE ON SLAVE DO DO 1",
                "|||ON SCHEDULE AT 1 ON COMPLETION PRESERVE DISABLE DO DO 1",
            ),
            (
                Event,
                "CREATE DEFINER=`a`@`%` EVENT `e` ON SCHEDULE AT 1 ON COMPLETION PRESERVE ENABLE LATE DO DO 1",
                "|||ON SCHEDULE AT 1 ON COMPLETION PRESERVE DISABLE LATE DO DO 1",
            ),
        ] {
            let parts =
                PrintedParts::parse(kind, text, &tokenize(text, SqlMode::default()).unwrap()).unwrap();
            let found =
                [parts.before_definer, parts.after_definer, parts.action.unwrap_or_default(), parts.body];
            assert_eq!(found.join("|"), expected);
        }
    }
}
