//! Reads MySQL's option files. Their quoting, escapes and comments differ from those of INI files.

use super::{login_file::decode_login_file, tls_options::Options};
use crate::files::decode_lossily;
use dm_proto::config::Secret;
use dm_proto::error::{Code, Error};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Stops a cycle of `!include` directives.
const MAX_FILES: usize = 64;
/// The groups that apply to both servers. Each overrides the previous ones.
const COMMON_GROUPS: [&str; 3] = ["client-server", "client", "client-mariadb"];
/// A derived option: the user to whom `password` belongs. A password for one server does not belong to the user of
/// `[client]`.
pub(super) const PASSWORD_OWNER: &str = "password owner";

/// The options of a file and of the files that it includes.
#[derive(Default)]
pub(super) struct OptionFile {
    /// The values by group and option.
    values: BTreeMap<(String, String), Secret>,
    files_read: usize,
}

impl OptionFile {
    /// Reads the file at `path`, or else `~/.my.cnf` if it exists.
    pub(super) fn load(path: Option<&Path>) -> Result<Self, Error> {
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

    /// Adds the groups of `~/.mylogin.cnf`, which must have each of `login_paths`.
    pub(super) fn add_login_paths(&mut self, login_paths: &[String]) -> Result<(), Error> {
        let path = std::env::home_dir().unwrap_or_default().join(".mylogin.cnf");
        let failed = |reason: String| {
            Code::MigrateArguments
                .error(format!("--login-path: cannot use {}: {reason}", path.display()))
                .with_workaround("`mysql_config_editor print --all` lists the login paths.")
        };

        let bytes = std::fs::read(&path).map_err(|error| failed(error.to_string()))?;
        let text = decode_login_file(&bytes)
            .ok_or_else(|| failed("mysql_config_editor has not written it".into()))?;
        self.parse(&decode_lossily(&text)).map_err(failed)?;

        let is_missing = |name: &&String| self.values.keys().all(|(group, _)| *group != name.to_lowercase());
        match login_paths.iter().find(is_missing) {
            Some(name) => Err(failed(format!("it has no login path `{name}`"))),
            None => Ok(()),
        }
    }

    /// Returns the options of the common groups, overridden by `[client_SIDE]` and then by the login path.
    pub(super) fn options(&self, side: &str, login_path: Option<&str>) -> Options<'_> {
        let own = format!("client_{side}");
        let mut options = Options::new();
        for wanted in COMMON_GROUPS.into_iter().chain([own.as_str()]).chain(login_path).map(str::to_lowercase)
        {
            let values = self.values.iter().filter(|((group, _), _)| *group == wanted);
            let values = Options::from_iter(values.map(|((_, key), value)| (key.as_str(), value.expose())));
            if let Some(user) = values.get("user") {
                options.insert(PASSWORD_OWNER, user);
            } else if values.contains_key("password") && !COMMON_GROUPS.contains(&wanted.as_str()) {
                options.remove(PASSWORD_OWNER);
            }
            options.extend(values);
        }

        // Drop the empty values: templates leave such lines empty, and an empty value also cancels that of an earlier
        // group. Only the password may be empty.
        options.retain(|key, value| !value.is_empty() || *key == "password");
        options
    }

    fn read(&mut self, path: &Path) -> Result<(), String> {
        self.files_read += 1;
        if self.files_read > MAX_FILES {
            return Err(format!("it includes more than {MAX_FILES} files"));
        }
        let bytes = std::fs::read(path).map_err(|error| format!("open {}: {error}", path.display()))?;
        self.parse(&decode_lossily(&bytes))
    }

    fn parse(&mut self, text: &str) -> Result<(), String> {
        let mut group = None;
        for (line, number) in text.lines().map(|line| strip_comment(line).trim()).zip(1..) {
            if let Some(directory) = line.strip_prefix("!includedir") {
                let files = list_option_files(directory.trim()).map_err(|e| format!("line {number}: {e}"))?;
                for path in &files {
                    self.read(path)?;
                }
            } else if let Some(path) = line.strip_prefix("!include") {
                self.read(Path::new(path.trim()))?;
            } else if let Some(header) = line.strip_prefix('[') {
                let (name, _) =
                    header.split_once(']').ok_or(format!("line {number} lacks a closing bracket"))?;
                group = Some(name.trim().to_lowercase());
            } else if let Some((key, value)) = parse_option(line) {
                let group =
                    group.clone().ok_or(format!("line {number} is not in a group, such as [client]"))?;
                if value.contains(char::REPLACEMENT_CHARACTER) && group.starts_with("client") {
                    return Err(format!("line {number} is not valid UTF-8: save the file as UTF-8"));
                }
                self.values.insert((group, key), Secret::new(value));
            }
        }
        Ok(())
    }
}

/// Returns the name and the value of the option on a line. `ssl` means `ssl=1`, and `skip-ssl` means `ssl=0`.
fn parse_option(line: &str) -> Option<(String, String)> {
    // Without a value, `password` requests the prompt, so it sets no option.
    if line.is_empty() || line.starts_with(';') || line.eq_ignore_ascii_case("password") {
        return None;
    }

    let (key, value) = line.split_once('=').unwrap_or((line, "1"));
    let key = key.trim().to_lowercase().replace('_', "-");
    let key = key.trim_start_matches("loose-").trim_start_matches("enable-");
    let value = decode_value(value.trim());
    Some(match key.strip_prefix("skip-").or(key.strip_prefix("disable-")) {
        Some("password") => ("password".to_owned(), String::new()),
        Some(negated) => (negated.to_owned(), u8::from(value == "0").to_string()),
        None => (key.to_owned(), value),
    })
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
    let mut quote = None;
    let mut escaped = false;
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
    let mut decoded = String::new();
    let mut chars = unquoted.unwrap_or(value).chars().peekable();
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
            ["source", "target"].map(|side| file.options(side, None).remove("password")),
            [Some("a#\" \\q"), Some("b=c")]
        );
        assert_eq!(
            ["user", "ssl-mode"].map(|key| file.options("target", None).remove(key)),
            [Some("dm"), Some("REQUIRED")]
        );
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
