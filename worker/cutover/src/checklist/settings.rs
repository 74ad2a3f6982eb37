//! Compares all global variables of the two sides, and reports the differences by what they do to an application.

use std::collections::{BTreeMap, BTreeSet};

use dm_worker_db::problem::{Impact, Problem};

use self::Harm::{Change, Decrease, Increase};

const NAME: &str = "settings";
/// A longer value is not shown.
const MAX_VALUE_CHARS: usize = 40;

type Variables = BTreeMap<String, String>;

/// The values of one variable on the two sides.
struct Values {
    old: String,
    new: String,
}

impl Values {
    fn either(&self, condition: impl Fn(&str) -> bool) -> bool {
        condition(&self.old) || condition(&self.new)
    }
}

/// The difference that can harm an application. OFF counts as less than ON.
#[derive(Clone, Copy)]
enum Harm {
    Change,
    Decrease,
    Increase,
}

const CONSEQUENCES: &[(&str, Harm, &str)] = &[
    ("time_zone", Change, "NOW() and TIMESTAMP columns show other times"),
    ("sql_mode", Change, "other statements and values are rejected"),
    ("group_concat_max_len", Decrease, "longer results of GROUP_CONCAT() are cut"),
    ("max_sort_length", Decrease, "longer values are sorted only by their start"),
    ("sql_select_limit", Decrease, "longer results are cut"),
    ("div_precision_increment", Change, "divisions return other digits"),
    ("default_week_format", Change, "WEEK() returns other numbers"),
    ("lc_time_names", Change, "months and days have other names"),
    ("block_encryption_mode", Change, "AES_DECRYPT() cannot read the stored values"),
    ("sql_auto_is_null", Change, "IS NULL finds other rows after an INSERT"),
    ("innodb_ft_min_token_size", Change, "FULLTEXT searches find other rows"),
    ("innodb_ft_enable_stopword", Change, "FULLTEXT searches find other rows"),
    ("innodb_ft_server_stopword_table", Change, "FULLTEXT searches find other rows"),
    ("ngram_token_size", Change, "FULLTEXT searches find other rows"),
    ("collation_server", Change, "new databases, and clients that name no character set, get it"),
    ("explicit_defaults_for_timestamp", Change, "TIMESTAMP columns treat NULL differently"),
    ("lower_case_table_names", Change, "table names are matched differently"),
    ("init_connect", Change, "sessions start with other settings"),
    ("autocommit", Change, "statements are committed at other times"),
    ("transaction_isolation", Change, "transactions see and lock other rows"),
    ("innodb_rollback_on_timeout", Change, "a lock wait timeout undoes another part of a transaction"),
    ("foreign_key_checks", Change, "foreign keys are enforced differently"),
    ("auto_increment_increment", Change, "new keys follow another sequence"),
    ("auto_increment_offset", Change, "new keys follow another sequence"),
    ("max_connections", Decrease, "further clients are refused"),
    ("max_user_connections", Decrease, "further clients are refused"),
    ("require_secure_transport", Increase, "clients without TLS are refused"),
    ("wait_timeout", Decrease, "idle connections are closed sooner"),
    ("max_allowed_packet", Decrease, "larger statements and rows fail"),
    ("max_execution_time", Decrease, "slower queries fail"),
    ("max_statement_time", Decrease, "slower statements fail"),
    ("innodb_lock_wait_timeout", Decrease, "lock waits fail sooner"),
    ("max_sp_recursion_depth", Change, "procedures can recurse to another depth"),
    ("local_infile", Decrease, "LOAD DATA LOCAL fails"),
    ("sql_safe_updates", Increase, "UPDATE and DELETE without a key fail"),
    ("sql_require_primary_key", Increase, "CREATE TABLE without a primary key fails"),
];

/// The words in the names of variables that identify a server, or that another line covers.
const IGNORED_WORDS: &str = "version hostname host port uuid uid id gtid timestamp seed1 seed2 basename character collation scheduler zone isolation";
/// The values of variables with these words in their names may be secret.
const SECRET_WORDS: &str = "password pwd auth secret token key init options";

/// Returns a line for each difference with a known consequence, and one for all others. On the way back, the application
/// returns to the settings that it has had, so nothing is a warning.
pub(super) fn compare_settings(old: &Variables, new: &Variables, is_back: bool) -> Vec<Problem> {
    let mut lines = Vec::new();
    for (name, harm, consequence) in CONSEQUENCES {
        if let Some(values) = differing_values(old, new, name).filter(|values| is_harmful(*harm, values)) {
            let message = format!("{}: {consequence}", describe_change(name, &values));
            lines.push(Problem::warning(NAME, message, "").shown_before_switch());
        }
    }

    let unclassified = old.keys().filter(|name| {
        !has_word(name, IGNORED_WORDS) && CONSEQUENCES.iter().all(|(known, ..)| known != name)
    });
    let mut others = Vec::new();
    for name in unclassified {
        // The paths of files and directories differ between any two servers, so they are not listed.
        if let Some(values) = differing_values(old, new, name)
            && !values.either(|value| value.starts_with('/'))
        {
            others.push(describe_change(name, &values));
        }
    }

    if others.is_empty() {
        lines.push(Problem::passed(NAME, "no unclassified variable differs"));
    } else {
        let summary = format!(
            "variables that differ with no known effect on results: {}; --verbose lists them",
            others.len()
        );
        lines.extend([
            Problem::passed(NAME, summary).shown_before_switch(),
            Problem::passed(NAME, others.join("; ")),
        ]);
    }

    if is_back {
        for line in &mut lines {
            line.impact = Impact::None;
            line.is_consequence = false;
        }
    }
    lines
}

fn has_word(name: &str, words: &str) -> bool {
    name.split('_').any(|part| words.split(' ').any(|word| word == part))
}

/// Returns `None` if the values are equal, or if one side lacks the variable.
fn differing_values(old: &Variables, new: &Variables, name: &str) -> Option<Values> {
    let old = effective_value(old, name)?;
    let new = effective_value(new, name)?;
    if old.eq_ignore_ascii_case(&new) { None } else { Some(Values { old, new }) }
}

fn is_harmful(harm: Harm, values: &Values) -> bool {
    let magnitude = |value: &str| match value.parse::<f64>() {
        // A limit of 0 means no limit.
        Ok(number) if number <= 0.0 => f64::INFINITY,
        Ok(number) => number,
        Err(_) => f64::from(value == "ON"),
    };
    let old = magnitude(&values.old);
    let new = magnitude(&values.new);

    match harm {
        Change => true,
        Decrease => new < old,
        Increase => new > old,
    }
}

fn describe_change(name: &str, values: &Values) -> String {
    let is_text = values.either(|value| value.len() > "OFF".len() && value.parse::<u64>().is_err());
    let is_long = values.either(|value| value.chars().count() > MAX_VALUE_CHARS);

    if name == "sql_mode" {
        format!("sql_mode {}", describe_mode_change(values))
    } else if is_long || (is_text && has_word(name, SECRET_WORDS)) {
        format!("{name} differs")
    } else {
        format!("{name} is '{}' instead of '{}'", values.new, values.old)
    }
}

/// Names only the modes in which the new side differs.
fn describe_mode_change(values: &Values) -> String {
    let old = BTreeSet::from_iter(values.old.split_terminator(','));
    let new = BTreeSet::from_iter(values.new.split_terminator(','));

    let mut changes = Vec::new();
    for (verb, modes) in [("adds", &new - &old), ("lacks", &old - &new)] {
        if !modes.is_empty() {
            changes.push(format!("{verb} {}", Vec::from_iter(modes).join(", ")));
        }
    }
    changes.join(", and ")
}

/// Returns a setting without the differences in spelling between server versions.
fn effective_value(variables: &Variables, name: &str) -> Option<String> {
    Some(match (name, variables.get(name).map(String::as_str)) {
        ("time_zone", Some("SYSTEM")) => variables.get("system_time_zone")?.clone(),
        ("time_zone", Some("+00:00")) => "UTC".to_owned(),
        ("transaction_isolation", None) => variables.get("tx_isolation")?.clone(),
        ("sql_require_primary_key" | "require_secure_transport", None) => "OFF".to_owned(),
        ("max_execution_time" | "max_statement_time", None) => "0".to_owned(),
        ("sql_mode", Some(modes)) => Vec::from_iter(BTreeSet::from_iter(
            modes.split(',').filter(|mode| *mode != "NO_AUTO_CREATE_USER"),
        ))
        .join(","),
        (_, value) => value?.replace("utf8mb3", "utf8"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_harmful_differences_warn_and_no_secret_is_shown() {
        let variables = |text: &str| {
            text.split(' ')
                .filter_map(|pair| pair.split_once('='))
                .map(|(a, b)| (a.to_owned(), b.to_owned()))
                .collect()
        };
        let old = variables(
            "max_connections=9 max_user_connections=0 local_infile=OFF back_log=1 port=1 wsrep_sst_auth=u:hunter2",
        );
        let new = variables(
            "max_connections=10 max_user_connections=5 local_infile=ON back_log=2 port=2 wsrep_sst_auth=",
        );
        let messages =
            Vec::from_iter(compare_settings(&old, &new, false).into_iter().map(|line| line.message));
        let expected = [
            "max_user_connections is '5' instead of '0': further clients are refused",
            "variables that differ with no known effect on results: 2; --verbose lists them",
            "back_log is '2' instead of '1'; wsrep_sst_auth differs",
        ];
        assert_eq!(messages, expected);
        assert!(compare_settings(&old, &new, true).iter().all(|line| line.impact == Impact::None));
    }
}
