//! Reads MySQL's option files. Their quoting, escapes and comments differ from those of INI files.

use crate::files::read_file;
use dm_proto::config::Secret;
use dm_proto::error::{Code, Error};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Stops a cycle of `!include` directives.
const MAX_FILES: usize = 64;

/// The options of a file and of the files that it includes.
#[derive(Default)]
pub struct OptionFile {
    /// The values by group and option.
    values: BTreeMap<(String, String), Secret>,
    files_read: usize,
}

impl OptionFile {
    /// Reads the file at `path`, or else `~/.my.cnf` if it exists.
    pub fn load(path: Option<&Path>) -> Result<Self, Error> {
        let default = || std::env::home_dir().map(|home| home.join(".my.cnf")).filter(|path| path.is_file());
        let mut file = Self::default();
        if let Some(path) = path.map(Path::to_owned).or_else(default) {
            file.read(&path).map_err(|reason| {
                Code::MigrateArguments
                    .error(format!("cannot read the option file {}: {reason}", path.display()))
                    .with_workaround("Correct the file, or skip it with `--defaults-file /dev/null`.")
            })?;
        }
        Ok(file)
    }

    /// Returns an option from `[client_SIDE]`, or else from `[client]`.
    pub fn get(&self, side: &str, option: &str) -> Option<&str> {
        let groups = [format!("client_{side}"), "client".to_owned()];
        groups.into_iter().find_map(|group| self.values.get(&(group, option.to_owned()))).map(Secret::expose)
    }

    fn read(&mut self, path: &Path) -> Result<(), String> {
        self.files_read += 1;
        if self.files_read > MAX_FILES {
            return Err(format!("it includes more than {MAX_FILES} files"));
        }
        self.parse(&read_file(&path.to_string_lossy()).map_err(|failure| failure.text())?)
    }

    fn parse(&mut self, text: &str) -> Result<(), String> {
        let mut group = None;
        for (line, number) in text.lines().map(|line| strip_comment(line).trim()).zip(1..) {
            if let Some(directory) = line.strip_prefix("!includedir") {
                let files = list_option_files(directory.trim()).map_err(|e| format!("line {number}: {e}"))?;
                files.iter().try_for_each(|path| self.read(path))?;
            } else if let Some(path) = line.strip_prefix("!include") {
                self.read(Path::new(path.trim()))?;
            } else if let Some(header) = line.strip_prefix('[') {
                let (name, _) =
                    header.split_once(']').ok_or(format!("line {number} lacks a closing bracket"))?;
                group = Some(name.trim().to_lowercase());
            } else if let Some((key, value)) = line.split_once('=').filter(|_| !line.starts_with(';')) {
                let group =
                    group.clone().ok_or(format!("line {number} is not in a group, such as [client]"))?;
                let key = key.trim().to_lowercase().replace('_', "-").trim_start_matches("loose-").to_owned();
                self.values.insert((group, key), Secret::new(decode_value(value.trim())));
            }
        }
        Ok(())
    }
}

fn list_option_files(directory: &str) -> std::io::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.path()));
    let mut paths = entries.collect::<Result<Vec<_>, _>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "cnf"));
    paths.sort();
    Ok(paths)
}

/// Removes the text from the first `#` that is not quoted.
fn strip_comment(line: &str) -> &str {
    let (mut quote, mut escaped) = (None, false);
    for (at, c) in line.char_indices() {
        match c {
            '#' if quote.is_none() => return &line[..at],
            '\'' | '"' if quote.is_none() => quote = Some(c),
            _ if quote == Some(c) && !escaped => quote = None,
            _ => {}
        }
        escaped = c == '\\' && !escaped;
    }
    line
}

/// Removes enclosing quotes and resolves escape sequences.
fn decode_value(value: &str) -> String {
    let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    let (mut decoded, mut chars) = (String::new(), unquoted.unwrap_or(value).chars().peekable());
    while let Some(c) = chars.next() {
        decoded.push(match chars.next_if(|next| c == '\\' && "ntrbs\\'\"".contains(*next)) {
            Some('n') => '\n',
            Some('t') => '\t',
            Some('r') => '\r',
            Some('b') => '\u{8}',
            Some('s') => ' ',
            escaped => escaped.unwrap_or(c),
        });
    }
    decoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_follow_the_rules_of_mysql() {
        let mut file = OptionFile::default();
        let text = "; a=b\n[Client] # all\r\nuser = dm # me\npassword=\"a#\\\"\\s\\q\"\nloose_ssl_mode=REQUIRED\n\
                    [client_target]\npassword=b=c\nquick\n[mysqld]\nuser=mysql";
        file.parse(text).unwrap();
        assert_eq!(
            ["source", "target"].map(|side| file.get(side, "password")),
            [Some("a#\" \\q"), Some("b=c")]
        );
        assert_eq!(["user", "ssl-mode"].map(|key| file.get("target", key)), [Some("dm"), Some("REQUIRED")]);
        assert_eq!(file.parse("password=x").unwrap_err(), "line 1 is not in a group, such as [client]");
    }

    #[test]
    fn a_cycle_of_includes_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.cnf");
        std::fs::write(&path, format!("!includedir {}", directory.path().display())).unwrap();
        assert!(OptionFile::load(Some(&path)).err().unwrap().message.ends_with("more than 64 files"));
    }
}
