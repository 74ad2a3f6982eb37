//! Translates the databases of the source URL, `--tables` and `--exclude` into a block-allow-list.

use dm_proto::error::{Code, Error};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const MAX_PATTERN_CHARS: usize = 65;

/// An entry of `--tables` or `--exclude`. Only `*` in `table` is a wildcard.
struct Entry<'a> {
    database: &'a str,
    table: &'a str,
}

/// Builds the block-allow-list.
pub(super) fn block_allow_list(
    databases: &[String],
    tables: &[String],
    exclude: &[String],
) -> Result<Value, Error> {
    let tables: Vec<String> = tables.iter().map(|text| unquote(text.trim())).collect();
    let exclude: Vec<String> = exclude.iter().map(|text| unquote(text.trim())).collect();
    let tables = parse_entries("--tables", &tables, databases)?;
    let exclude = parse_entries("--exclude", &exclude, databases)?;

    let rule = |entry: &Entry<'_>, table: String| json!({"db-name": name_pattern(entry.database), "tbl-name": table});
    let mut list = json!({"do-dbs": databases.iter().map(|name| name_pattern(name)).collect::<Vec<_>>()});
    if !tables.is_empty() {
        let rules = tables.iter().map(|entry| Ok(rule(entry, pattern_without(entry, &exclude)?)));
        list["do-tables"] = rules.collect::<Result<_, Error>>()?;
    }
    if !exclude.is_empty() {
        list["ignore-tables"] = exclude.iter().map(|entry| rule(entry, table_pattern(entry.table))).collect();
    }
    Ok(list)
}

/// Returns the entries of `--exclude-objects` as `DATABASE.NAME`. Messages use the target's name of a database.
pub(super) fn qualify_objects(
    entries: &[String],
    source: &[String],
    target: &[String],
) -> Result<Vec<String>, Error> {
    let qualify = |entry: &String| {
        let text = unquote(entry.trim());
        let Entry { database, table } = parse_entry("--exclude-objects", &text, target)
            .or_else(|_| parse_entry("--exclude-objects", &text, source))?;
        Ok(format!("{database}.{table}"))
    };
    entries.iter().map(qualify).collect()
}

/// Removes the backticks around each name of an entry.
fn unquote(entry: &str) -> String {
    let mut text = String::new();
    let mut is_quoted = false;
    let mut chars = entry.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '`' if is_quoted && chars.next_if_eq(&'`').is_none() => is_quoted = false,
            '`' if !is_quoted && (text.is_empty() || text.ends_with('.')) => is_quoted = true,
            _ => text.push(c),
        }
    }
    if is_quoted { entry.to_owned() } else { text }
}

fn parse_entries<'a>(
    flag: &str,
    texts: &'a [String],
    databases: &'a [String],
) -> Result<Vec<Entry<'a>>, Error> {
    texts.iter().map(|text| parse_entry(flag, text, databases)).collect()
}

/// Parses `DATABASE.TABLE`, or `TABLE` if there is only one database.
fn parse_entry<'a>(flag: &str, text: &'a str, databases: &'a [String]) -> Result<Entry<'a>, Error> {
    // The name of a database can contain a dot, so the longest matching name wins.
    let qualified = databases.iter().filter_map(|database| {
        Some(Entry { database, table: text.strip_prefix(database.as_str())?.strip_prefix('.')? })
    });
    let entry = match (qualified.max_by_key(|entry| entry.database.len()), databases) {
        (None, [database]) if !text.contains('.') => Some(Entry { database, table: text }),
        (qualified, _) => qualified,
    };

    match entry {
        Some(entry) if (1..=MAX_PATTERN_CHARS).contains(&entry.table.chars().count()) => Ok(entry),
        _ => Err(Code::MigrateArguments
            .error(format!("{flag}: `{text}` is not a table of a database in the source URL"))
            .with_workaround(format!("Write DATABASE.TABLE, where DATABASE is {}.", databases.join(" or ")))),
    }
}

/// Returns the pattern of a task file that matches exactly `name`.
pub(super) fn name_pattern(name: &str) -> String {
    if name.contains('*') { format!("~^{}$", escape(name)) } else { table_pattern(name) }
}

/// Returns the name from which [`name_pattern`] has built `pattern`, or `None` for any other pattern.
pub(super) fn name_from_pattern(pattern: &str) -> Option<String> {
    let mut name = String::new();
    match pattern.strip_prefix("~^").and_then(|rest| rest.strip_suffix('$')) {
        Some(escaped) => {
            let mut chars = escaped.chars();
            while let Some(c) = chars.next() {
                name.push(if c == '\\' { chars.next()? } else { c });
            }
        }
        None => name.push_str(pattern),
    }
    (name_pattern(&name) == pattern).then_some(name)
}

fn table_pattern(table: &str) -> String {
    if !table.starts_with('~') && !table.contains(['?', '[']) && literal_prefix(table).is_some() {
        return table.to_owned();
    }
    format!("~^{}$", table.split('*').map(escape).collect::<Vec<_>>().join(".*"))
}

/// Returns the text before a final `*`, or `None` if `table` has a `*` elsewhere.
fn literal_prefix(table: &str) -> Option<&str> {
    let prefix = table.strip_suffix('*').unwrap_or(table);
    if prefix.contains('*') { None } else { Some(prefix) }
}

/// Escapes the special characters of a regular expression.
fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        if r"\.+*?()|[]{}^$#&-~".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// Returns the pattern for the tables of `entry` that are not excluded. The pattern itself must omit them, because
/// `do-tables` takes precedence over `ignore-tables`.
fn pattern_without(entry: &Entry<'_>, exclude: &[Entry<'_>]) -> Result<String, Error> {
    let conflict =
        |reason: String| Code::MigrateArguments.error(format!("--tables `{}`: {reason}", entry.table));
    let mut suffixes = Vec::new();
    for excluded in exclude.iter().filter(|other| other.database == entry.database).map(|other| other.table) {
        let (Some(prefix), Some(excluded_prefix)) = (literal_prefix(entry.table), literal_prefix(excluded))
        else {
            return Err(conflict("together with --exclude, `*` is allowed only at the end of a name".into()));
        };
        if excluded == entry.table || (excluded.ends_with('*') && prefix.starts_with(excluded_prefix)) {
            return Err(conflict(format!("--exclude `{excluded}` excludes all of it")));
        }
        suffixes.extend(excluded.strip_prefix(prefix));
    }

    Ok(match entry.table.strip_suffix('*') {
        Some(prefix) if !suffixes.is_empty() => {
            format!("~^{}{}$", escape(prefix), any_text_except(&suffixes))
        }
        _ => table_pattern(entry.table),
    })
}

/// Returns a regular expression for every text except the `excluded` ones, which may end in `*`. The filters have no
/// negative look-ahead, so the expression branches at each character.
fn any_text_except(excluded: &[&str]) -> String {
    let initials: BTreeSet<char> = excluded.iter().filter_map(|text| text.chars().next()).collect();
    if initials.is_empty() {
        return ".+".to_owned();
    }

    let mut branches = vec![format!("[^{}].*", escape(&String::from_iter(&initials)))];
    for initial in initials {
        let rests: Vec<&str> = excluded.iter().filter_map(|text| text.strip_prefix(initial)).collect();
        if !rests.contains(&"*") {
            branches.push(escape(&initial.to_string()) + &any_text_except(&rests));
        }
    }
    if !excluded.contains(&"") {
        branches.push(String::new());
    }
    format!("({})", branches.join("|"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(databases: &str, tables: &str, exclude: &str) -> Result<Value, Error> {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        block_allow_list(&words(databases), &words(tables), &words(exclude))
    }

    #[test]
    fn only_a_star_in_a_table_name_is_a_wildcard() {
        assert_eq!(
            list("a a* ~b c?", "", "").unwrap(),
            json!({"do-dbs": ["a", r"~^a\*$", r"~^\~b$", r"~^c\?$"]})
        );
        for (tables, exclude, pattern) in [
            ("t*", "", "t*"),
            ("*_[1]", "", r"~^.*_\[1\]$"),
            ("d.a.b", "x", "a.b"),
            ("t*", "t tab*", "~^t([^a].*|a([^b].*|))$"),
        ] {
            assert_eq!(list("d", tables, exclude).unwrap()["do-tables"][0]["tbl-name"], pattern);
        }
    }

    #[test]
    fn only_the_pattern_of_one_name_is_read_back() {
        for name in ["shop", "a*", "~b", r"c?\$", "店,[1]"] {
            assert_eq!(name_from_pattern(&name_pattern(name)).as_deref(), Some(name));
        }
        for pattern in ["shop*", "~^a.*$", "~shop", "a?"] {
            assert_eq!(name_from_pattern(pattern), None, "{pattern}");
        }
    }

    #[test]
    fn ambiguous_selections_are_rejected() {
        for (databases, tables, exclude) in
            [("a b", "t", ""), ("a", "", "b.t"), ("a", "a.", ""), ("a", "t1", "t*"), ("a", "t*", "*x")]
        {
            assert!(list(databases, tables, exclude).is_err(), "{tables} {exclude}");
        }
    }
}
