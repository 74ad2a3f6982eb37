//! The task key `definers`, which gives views and stored programs other definers on the target.

use crate::error::{Code, Error};
use std::collections::BTreeMap;

/// The definer on the target for each definer of the source. Both have the form `user@host`, without quotes.
pub type DefinerMap = BTreeMap<String, String>;

/// The longest names of any supported server.
const MAX_USER_CHARS: usize = 128;
const MAX_HOST_CHARS: usize = 255;

/// Validates `definers`.
pub fn parse_definers(entries: impl IntoIterator<Item = (String, String)>) -> Result<DefinerMap, Error> {
    let invalid = |reason: String| {
        Code::ConfigYaml.error(reason).with_workaround("Name each definer once, as USER@HOST.")
    };
    let parse = |text: &str| {
        parse_account(text).ok_or_else(|| invalid(format!("the definer {text:?} is not an account")))
    };

    let mut definers = DefinerMap::new();
    for (old, new) in entries {
        if definers.insert(parse(&old)?, parse(&new)?).is_some() {
            return Err(invalid(format!("the definer {old} is replaced twice")));
        }
    }
    Ok(definers)
}

/// Removes the quotes from an account. As in SQL, the host defaults to `%`.
fn parse_account(text: &str) -> Option<String> {
    let (user, host) = text.rsplit_once('@').unwrap_or((text, "%"));
    let [user, host] = [user, host].map(|part| part.trim().trim_matches(['\'', '"', '`']));
    let is_valid = (1..=MAX_USER_CHARS).contains(&user.chars().count())
        && host.chars().count() <= MAX_HOST_CHARS
        && !text.contains(char::is_control);
    is_valid.then(|| format!("{user}@{}", host.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accounts_are_written_as_in_sql() {
        let parse = |entries: &[(&str, &str)]| {
            parse_definers(entries.iter().map(|(old, new)| ((*old).into(), (*new).into())))
        };
        assert_eq!(parse(&[("`root`@'LocalHost'", "admin")]).unwrap()["root@localhost"], "admin@%");
        assert!(parse(&[("a", "")]).is_err() && parse(&[("a", "b"), ("a@%", "c")]).is_err());
    }
}
