//! Recognises the tables of online schema change tools by their names.

use regex::Regex;

use super::FilterError;

/// The role of a table in an online schema change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OnlineRole<'n> {
    /// An ordinary table.
    Real,
    /// A shadow table that will replace the named table.
    Shadow(&'n str),
    /// An auxiliary table that is not needed after the change of the named table.
    Trash(&'n str),
}

/// A task's regular expressions for shadow and trash tables. The capture group of each is the name of the
/// altered table.
#[derive(Debug, Clone, Default)]
pub struct OnlineNames {
    shadow: Vec<Regex>,
    trash: Vec<Regex>,
}

impl OnlineNames {
    /// Compiles the rules for shadow tables and trash tables.
    pub fn new(shadow: &[String], trash: &[String]) -> Result<Self, FilterError> {
        let compiled = |rules: &[String]| rules.iter().map(|r| compile(r)).collect::<Result<Vec<_>, _>>();
        Ok(Self { shadow: compiled(shadow)?, trash: compiled(trash)? })
    }

    /// Returns a rule that exempts a table from the rules after it, because its capture group is empty.
    pub fn exemption(table: &str) -> String {
        format!("^{}()$", regex::escape(table))
    }

    /// Returns the role of a table in an online schema change. Shadow rules take precedence over trash rules.
    pub fn role<'n>(&self, table: &'n str) -> OnlineRole<'n> {
        let real = |rules: &[Regex]| {
            let found = rules.iter().find_map(|r| r.captures(table))?;
            found.get(1).map(|group| group.as_str()).filter(|name| !name.is_empty())
        };
        match (real(&self.shadow), real(&self.trash)) {
            (Some(name), _) => OnlineRole::Shadow(name),
            (None, Some(name)) => OnlineRole::Trash(name),
            (None, None) => OnlineRole::Real,
        }
    }
}

fn compile(rule: &str) -> Result<Regex, FilterError> {
    Regex::new(rule).map_err(|e| FilterError::Regex { pattern: rule.to_owned(), reason: e.to_string() })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn names(shadow: &str, trash: &str) -> OnlineNames {
        OnlineNames::new(&[shadow.to_owned()], &[trash.to_owned()]).unwrap()
    }

    #[test]
    fn names_of_both_tools_are_known() {
        let names = names("^_(.+)_(?:new|gho)$", "^_(.+)_(?:ghc|del|old)$");
        for (name, role) in [
            ("_t_gho", OnlineRole::Shadow("t")),
            ("_t_new", OnlineRole::Shadow("t")),
            ("_a_b_new", OnlineRole::Shadow("a_b")),
            ("__t_new", OnlineRole::Shadow("_t")),
            ("_t_ghc", OnlineRole::Trash("t")),
            ("_t_del", OnlineRole::Trash("t")),
            ("_t_old", OnlineRole::Trash("t")),
            ("_t_20260102030405_del", OnlineRole::Trash("t_20260102030405")),
            ("t_new", OnlineRole::Real),
            ("_t_newer", OnlineRole::Real),
            ("__gho", OnlineRole::Real),
            ("t", OnlineRole::Real),
            ("", OnlineRole::Real),
        ] {
            assert_eq!(names.role(name), role, "{name}");
        }
        assert_eq!(OnlineNames::default().role("_t_gho"), OnlineRole::Real);
    }

    #[test]
    fn custom_rules_replace_the_default_names() {
        let names = names("^(.+)__shadow$", "^(.+)__trash$");
        assert_eq!(names.role("t__shadow"), OnlineRole::Shadow("t"));
        assert_eq!(names.role("t__trash"), OnlineRole::Trash("t"));
        assert_eq!(names.role("_t_gho"), OnlineRole::Real);
        assert!(OnlineNames::new(&["(".to_owned()], &[]).is_err());
    }
}
