//! Reads a slow or general query log, or a file of statements, and counts the statements that differ only in literals.

use dm_proto::pb::LoggedStatement;
use std::collections::HashMap;
use std::io::{self, BufRead, Read};

const MAX_STATEMENT_BYTES: usize = 64 << 10;
/// Limits the examples in memory and in the request.
const MAX_TOTAL_BYTES: usize = 32 << 20;
const MAX_SESSIONS: usize = 100_000;
/// The connection of all statements in a format that does not name connections.
const ONLY_CONNECTION: u64 = 0;

/// The user and the default database of a connection.
#[derive(Clone, Default)]
struct Session {
    user: String,
    database: String,
}

/// A line of a general log.
struct GeneralLine<'a> {
    connection: u64,
    command: &'a str,
    argument: &'a str,
}

/// The contents of a log.
#[derive(Default)]
pub(crate) struct QueryLog {
    /// One example of each statement, by its database and its text without literals.
    pub statements: HashMap<(String, String), LoggedStatement>,
    /// The executions of the statements that exceed a limit.
    pub omitted: u64,
    total_bytes: usize,
    /// By connection.
    sessions: HashMap<u64, Session>,
    /// The connection and the text of the statement that may continue on the next line.
    pending: Option<(u64, String)>,
    is_general: bool,
}

impl QueryLog {
    pub(crate) fn read(mut input: impl BufRead) -> io::Result<Self> {
        if let [0x1f, 0x8b, ..] | [0xff, 0xfe, ..] | [0xfe, ..] = input.fill_buf()? {
            return Err(io::Error::other("the file is compressed, binary or UTF-16, instead of UTF-8 text"));
        }

        let mut log = Self::default();
        let mut line = Vec::new();
        while input.by_ref().take(2 * MAX_STATEMENT_BYTES as u64).read_until(b'\n', &mut line)? > 0 {
            if !line.ends_with(b"\n") && input.skip_until(b'\n')? > 0 {
                // The statement is omitted, and most likely ends with its line.
                line.push(b';');
            }
            log.add_line(
                String::from_utf8_lossy(&line).trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']),
            );
            line.clear();
        }
        log.end_statement();
        Ok(log)
    }

    fn add_line(&mut self, line: &str) {
        let is_banner = line.ends_with("started with:")
            || line.starts_with("Tcp port: ")
            || (line.starts_with("Time") && line.ends_with("Argument"));

        if is_banner {
            self.end_statement();
        } else if let Some(general) = parse_general_line(line) {
            self.is_general = true;
            self.end_statement();
            self.add_command(general);
        } else if let Some(account) = line.strip_prefix("# User@Host: ") {
            self.end_statement();
            self.session(ONLY_CONNECTION).user = account.split('[').next().unwrap_or_default().to_owned();
        } else if let Some((_, text)) = &mut self.pending {
            if text.len() <= MAX_STATEMENT_BYTES {
                text.extend(["\n", line]);
            }
        } else if !self.is_general && !is_comment_or_blank(line) {
            self.pending = Some((ONLY_CONNECTION, line.to_owned()));
        }

        if !self.is_general && line.trim_end().ends_with(';') {
            self.end_statement();
        }
    }

    fn add_command(&mut self, line: GeneralLine<'_>) {
        let GeneralLine { connection: id, command, argument } = line;
        match command {
            "Query" | "Execute" => self.pending = Some((id, argument.to_owned())),
            "Init DB" => self.session(id).database = argument.to_owned(),
            "Connect" | "Change user" => {
                let (account, rest) = argument.split_once(" on ").unwrap_or_default();
                let (user, _host) = account.rsplit_once('@').unwrap_or_default();
                let database = rest.split(" using ").next().unwrap_or_default();
                *self.session(id) = Session { user: user.to_owned(), database: database.to_owned() };
            }
            "Quit" => drop(self.sessions.remove(&id)),
            _ => {}
        }
    }

    fn session(&mut self, id: u64) -> &mut Session {
        // The log has no entry for the end of an aborted connection.
        if self.sessions.len() >= MAX_SESSIONS {
            self.sessions.clear();
        }
        self.sessions.entry(id).or_default()
    }

    fn end_statement(&mut self) {
        let Some((id, text)) = self.pending.take() else { return };
        let sql = text.trim().trim_end_matches(';');
        if let Some((verb, name)) = sql.split_once(' ')
            && verb.eq_ignore_ascii_case("USE")
        {
            self.session(id).database = name.trim().trim_matches('`').to_owned();
            return;
        }
        if sql.is_empty() || (sql.starts_with("SET ") && sql.contains("timestamp=")) {
            return;
        }

        let Session { user, database } = self.session(id).clone();
        let key = (database.clone(), fingerprint(sql));
        if let Some(known) = self.statements.get_mut(&key) {
            known.count += 1;
        } else if sql.len() > MAX_STATEMENT_BYTES || self.total_bytes > MAX_TOTAL_BYTES {
            self.omitted += 1;
        } else {
            self.total_bytes += sql.len() + database.len() + user.len() + size_of::<LoggedStatement>();
            self.statements.insert(key, LoggedStatement { sql: sql.to_owned(), database, user, count: 1 });
        }
    }
}

fn is_comment_or_blank(line: &str) -> bool {
    line.trim().is_empty() || line.starts_with('#') || line.starts_with("--")
}

/// Parses a line of a general log. MariaDB omits an unchanged time.
fn parse_general_line(line: &str) -> Option<GeneralLine<'_>> {
    let (time, rest) = line.split_once('\t')?;
    let (head, argument) = rest.trim_start().split_once('\t')?;
    let (id, command) = head.split_once(' ')?;
    let has_time = time.starts_with(|c: char| c.is_ascii_digit()) || line.starts_with("\t\t");
    if !has_time || !command.starts_with(|c: char| c.is_ascii_uppercase()) {
        return None;
    }
    Some(GeneralLine { connection: id.parse().ok()?, command, argument })
}

/// Removes the literals and the separators from a statement, so that lists of any length are equal.
fn fingerprint(sql: &str) -> String {
    let mut text = String::new();
    let mut chars = sql.chars();
    let mut is_in_name = false;
    while let Some(c) = chars.next() {
        match c {
            '\'' => {
                while let Some(inner) = chars.next().filter(|inner| *inner != c) {
                    if inner == '\\' {
                        chars.next();
                    }
                }
            }
            '0'..='9' if !is_in_name => continue,
            ',' | '(' | ')' | ' ' | '\t' | '\n' => {}
            _ => text.push(c),
        }
        is_in_name = c.is_alphanumeric() || c == '_';
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_formats_give_the_same_statements() {
        let banner = "mysqld, Version: 5.7. started with:\nTcp port: 1  Unix socket: s\nTime    Id Command    Argument\n";
        for text in [
            "2026-01-02T03:04:05.6Z\t  7 Connect\tu@h on shop using TCP/IP\n2026-01-02T03:04:05.7Z\t  7 Query\tSELECT a1\nFROM t WHERE a IN (1)\n\
             260102  3:04:05\t  8 Init DB\tshop\n\t\t  8 Execute\tSELECT a1 FROM t WHERE a IN (22, 'x\\'')\n\t\t  8 Quit\t\n",
            "# Time: 1\n# User@Host: u[u] @ h []\n# Query_time: 1\nuse `shop`;\nSET timestamp=1;\nSELECT a1\nFROM t WHERE a IN (1);\n\
             # User@Host: u[u] @ h []\nSET insert_id=1,timestamp=2;\nSELECT a1 FROM t WHERE a IN (2);\n",
            "\u{feff}USE shop;\r\n-- first\r\nSELECT a1\r\nFROM t WHERE a IN (1);\r\n\r\nSELECT a1 FROM t WHERE a IN (2)",
        ] {
            let log = QueryLog::read(format!("{banner}{text}").as_bytes()).unwrap();
            let found = Vec::from_iter(
                log.statements.values().map(|found| (&*found.database, &*found.sql, found.count)),
            );
            assert_eq!(found, [("shop", "SELECT a1\nFROM t WHERE a IN (1)", 2)], "{text}");
        }
        let long =
            QueryLog::read(format!("SELECT '{}';\nSELECT a;", "x".repeat(1 << 20)).as_bytes()).unwrap();
        assert_eq!((long.omitted, long.statements.len()), (1, 1));
    }
}
