//! Replaces "the source" and "the target" by addresses. The target of a reverse task is what its operator calls the
//! source, so after a switch these words would send a command to the wrong server.

use dm_proto::config::Endpoint;

/// After these words, "the target" is an attribute, as in "the target table".
const NOUNS: [&str; 8] =
    [" account", " column", " database", " row", " server", " table", " transaction", " version"];

/// The addresses of a subtask's servers.
#[derive(Debug, Clone)]
pub struct HostNames([(&'static str, String); 2]);

impl HostNames {
    pub fn new(source: &Endpoint, target: &Endpoint) -> Self {
        Self(
            [("the source", source), ("the target", target)]
                .map(|(role, at)| (role, format!("{}:{}", at.host, at.port))),
        )
    }

    /// Rewrites a message. Quoted names and statements stay as they are.
    pub fn apply(&self, text: &str) -> String {
        let mut result = String::new();
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            if let Some((replacement, length)) = self.replacement_at(rest) {
                result.push_str(&replacement);
                rest = &rest[length..];
                continue;
            }
            let quoted = if "`\"".contains(first) { rest[1..].find(first).map(|end| end + 2) } else { None };
            let (kept, after) = rest.split_at(quoted.unwrap_or(first.len_utf8()));
            result.push_str(kept);
            rest = after;
        }
        result
    }

    /// Returns the replacement for the start of `text`, and the length of what it replaces.
    fn replacement_at(&self, text: &str) -> Option<(String, usize)> {
        self.0.iter().find_map(|(role, address)| {
            let (words, after) = text.split_at_checked(role.len())?;
            if !words.eq_ignore_ascii_case(role) || after.starts_with(char::is_alphanumeric) {
                return None;
            }
            let article =
                if NOUNS.iter().any(|noun| after.starts_with(noun)) { &words[.."the ".len()] } else { "" };
            Some((format!("{article}{address}"), role.len()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_become_addresses_outside_of_quotes() {
        let names = HostNames([("the source", "new:1".to_owned()), ("the target", "old:2".to_owned())]);
        assert_eq!(
            names.apply("The target table `the source é` lacks the source's rows. Run \"DO 'the target'\" on the target."),
            "The old:2 table `the source é` lacks new:1's rows. Run \"DO 'the target'\" on old:2."
        );
    }
}
