//! Spells rules in the way in which the user states them, for messages and advice.

use super::{TableTransform, TransformConfig};
use crate::{advice::shell_word, config::SubtaskConfig};

impl TransformConfig {
    /// Returns the rules as flags if `dmctl migrate` has created the subtask, and otherwise as one line of a task file.
    pub fn spelled_for(&self, subtask: &SubtaskConfig) -> String {
        if subtask.is_from_migrate { self.to_flags() } else { format!("transform: {}", self.to_value()) }
    }

    /// Returns the flags of `dmctl migrate` that state these rules, quoted for a shell.
    pub fn to_flags(&self) -> String {
        let mut flags = Vec::new();
        if let Some(charset) = &self.charset {
            let collation = charset.collation.as_ref().map(|name| format!(":{name}")).unwrap_or_default();
            flags.push(format!("--charset utf8mb4{collation}"));
        }
        if let Some(choice) = self.latin1 {
            flags.push(format!("--latin1 {}", choice.as_str()));
        }
        flags.extend(self.tables.iter().flat_map(TableTransform::flags));
        flags.join(" ")
    }
}

impl TableTransform {
    /// Returns these rules as flags if `dmctl migrate` has created the subtask, and otherwise as an entry of `tables`.
    pub fn spelled_for(&self, subtask: &SubtaskConfig) -> String {
        let rules = TransformConfig { tables: vec![self.clone()], ..TransformConfig::default() };
        if subtask.is_from_migrate {
            return rules.to_flags();
        }
        format!("the entry {} in `transform.tables`", rules.to_value()["tables"][0])
    }

    fn flags(&self) -> Vec<String> {
        let table = format!("{}.{}", flag_name(&self.schema), flag_name(&self.table));
        let flag = |name: &str, value: String| format!("--{name} {}", shell_word(&value));

        let mut flags = Vec::new();
        for clause in &self.alter {
            flags.push(flag("alter", format!("{table}: {clause}")));
        }
        for column in &self.excluded_columns {
            flags.push(flag("exclude-columns", format!("{table}.{}", flag_name(column))));
        }
        if let Some(condition) = &self.condition {
            flags.push(flag("where", format!("{table}: {condition}")));
        }
        for (column, choice) in &self.latin1 {
            flags.push(flag("latin1", format!("{table}.{}={}", flag_name(column), choice.as_str())));
        }
        flags
    }
}

/// Returns the name of a database, table or column, in backticks unless it is a plain word.
fn flag_name(name: &str) -> String {
    // Messages are masked, and `password=utf8` would be taken for a secret.
    let looks_secret = ["password", "pwd"].iter().any(|word| name.eq_ignore_ascii_case(word));
    if !looks_secret && name.chars().all(|c| c.is_alphanumeric() || c == '_') {
        return name.to_owned();
    }
    format!("`{}`", name.replace('`', "``"))
}
