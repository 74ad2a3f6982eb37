//! Parses the text of advice into its parts.

use super::{Advice, Command, Mark, Part, Reader, Role, flags};

/// Stands where the statements that empty the target tables can be inserted. No reader sees it.
pub const TRUNCATE_SLOT: &str = "{truncate-statements}";

const SERVERS: [(&str, Role); 2] = [("the source", Role::Source), ("the target", Role::Target)];

/// Before these words, "the target" is an attribute, as in "the target table".
const NOUNS: [&str; 8] =
    [" account", " column", " database", " row", " server", " table", " transaction", " version"];

/// Returns advice that has exactly this text, apart from a [`TRUNCATE_SLOT`].
pub(super) fn parse(text: &str) -> Advice {
    Parser::new(text).run()
}

struct Parser<'a> {
    text: &'a str,
    position: usize,
    /// The end of the last text in backticks that is no part of its own, such as a table's name.
    backticks_end: usize,
    /// The end of the last text in double quotes that is no statement.
    quotes_end: usize,
    /// The text is one passage that needs a task file, so the parser must not find that passage again.
    is_task_file_passage: bool,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Self {
        Self { text, position: 0, backticks_end: 0, quotes_end: 0, is_task_file_passage: false }
    }

    fn run(mut self) -> Advice {
        let mut advice = Advice::default();
        let mut words = String::new();

        while let Some(next) = self.rest().chars().next() {
            let Some((part, length)) = self.typed_part() else {
                self.note_quote(next);
                words.push(next);
                self.position += next.len_utf8();
                continue;
            };
            advice.push(Part::Text(std::mem::take(&mut words)));
            advice.push(part);
            self.position += length;
        }

        advice.push(Part::Text(words));
        advice
    }

    fn rest(&self) -> &'a str {
        &self.text[self.position..]
    }

    /// Returns the part that begins at the current position and its length, unless plain text continues.
    fn typed_part(&self) -> Option<(Part, usize)> {
        if self.rest().starts_with(TRUNCATE_SLOT) {
            return Some((Part::Marked(Mark::TruncateStatements, Advice::default()), TRUNCATE_SLOT.len()));
        }
        if let Some(passage) = self.task_file_passage() {
            return Some(passage);
        }

        let part =
            self.setting().or_else(|| self.command()).or_else(|| self.sql()).or_else(|| self.server())?;
        let length = part.text().len();
        Some((part, length))
    }

    fn task_file_passage(&self) -> Option<(Part, usize)> {
        if self.is_task_file_passage {
            return None;
        }

        let (passage, instead) = flags::passage_at(self.rest())?;
        let usual = Self { is_task_file_passage: true, ..Self::new(passage) }.run();
        Some((Part::Choice { usual, reader: Reader::Flags, instead: instead.into() }, passage.len()))
    }

    /// Finds a setting even between backticks, because a quoted error of a server can leave a backtick open.
    fn setting(&self) -> Option<Part> {
        let (key, flag) = flags::setting_at(self.rest())?;
        if self.is_in_table_name(key) {
            return None;
        }
        Some(Part::Setting { key: key.to_owned(), flag })
    }

    fn command(&self) -> Option<Part> {
        let quoted = quoted_by('`', self.rest())?;
        let command = Command::parse(quoted)?;

        // Only the program's name shows that this backtick does not close the previous one.
        let closes_name = self.is_in_backticks() && !command.names_program();
        if closes_name || self.is_in_table_name(quoted) {
            return None;
        }
        Some(Part::Command(command))
    }

    /// Finds `"STATEMENT;"`. A statement can contain backticks and double quotes.
    fn sql(&self) -> Option<Part> {
        let body = self.rest().strip_prefix('"')?;
        if self.is_in_backticks() || !starts_with_keyword(body) {
            return None;
        }

        let (statements, _) = body.split_once(";\"")?;
        // If a later quote opens the statement, this quote belongs to something else, such as a value in a server's error.
        if statements.split(" \"").skip(1).any(starts_with_keyword) {
            return None;
        }
        Some(Part::Sql(format!("\"{statements};\"")))
    }

    fn server(&self) -> Option<Part> {
        if self.is_in_backticks() || self.position < self.quotes_end {
            return None;
        }

        SERVERS.into_iter().find_map(|(name, role)| {
            let (words, after) = self.rest().split_at_checked(name.len())?;
            if !words.eq_ignore_ascii_case(name) || after.starts_with(char::is_alphanumeric) {
                return None;
            }
            let is_attribute = NOUNS.iter().any(|noun| after.starts_with(noun));
            Some(Part::Server { words: words.to_owned(), role, is_attribute })
        })
    }

    /// Records where the quotation ends, if the plain character `next` opens one.
    fn note_quote(&mut self, next: char) {
        if self.is_in_backticks() {
            return;
        }

        let end = |quote| self.position + quoted_by(quote, self.rest()).map_or(0, str::len);
        match next {
            '`' => self.backticks_end = end('`'),
            '"' if self.position >= self.quotes_end => self.quotes_end = end('"'),
            _ => {}
        }
    }

    fn is_in_backticks(&self) -> bool {
        self.position < self.backticks_end
    }

    /// Returns whether `found`, which begins at the current position, is half of a qualified name. A table or a database
    /// can have the name of a key or of a command.
    fn is_in_table_name(&self, found: &str) -> bool {
        self.text[..self.position].ends_with("`.") || self.rest()[found.len()..].starts_with(".`")
    }
}

fn starts_with_keyword(text: &str) -> bool {
    text.bytes().take(3).all(|byte| byte.is_ascii_uppercase())
}

/// Returns the quotation with which `text` begins, including both quotes.
fn quoted_by(quote: char, text: &str) -> Option<&str> {
    let length = text.strip_prefix(quote)?.find(quote)?;
    Some(&text[..length + 2 * quote.len_utf8()])
}
