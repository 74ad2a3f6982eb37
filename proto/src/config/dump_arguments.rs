//! Parses the Dumpling arguments in `extra-args` of a mydumper block that affect what is copied.

use super::rules::TablePattern;
use super::{Consistency, unsupported_setting};
use crate::error::{Code, Error};

/// Selects the tables that the load copies. It does not affect binlog replication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopiedTables {
    /// The databases from `-B`. Empty means all databases.
    pub databases: Vec<String>,
    /// The rules from `-T` or `-f`, which replace the block-allow list. The last matching rule decides, and a
    /// table that matches no rule is not copied. Patterns have the syntax of the block-allow list.
    pub rules: Option<Vec<CopyRule>>,
}

/// One rule of `-T` or `-f`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyRule {
    /// `true` if matching tables are copied, `false` if they are excluded.
    pub copies: bool,
    pub tables: TablePattern,
}

/// The parsed `extra-args`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct DumpArguments {
    pub consistency: Consistency,
    pub condition: Option<String>,
    pub tables: CopiedTables,
}

/// The short and long form of each Dumpling flag that takes a value.
const FLAGS_WITH_VALUE: [(&str, &str); 13] = [
    ("-B", "--database"),
    ("-T", "--tables-list"),
    ("-f", "--filter"),
    ("-t", "--threads"),
    ("-F", "--filesize"),
    ("-s", "--statement-size"),
    ("-r", "--rows"),
    ("", "--where"),
    ("", "--consistency"),
    ("", "--snapshot"),
    ("", "--ca"),
    ("", "--cert"),
    ("", "--key"),
];

impl DumpArguments {
    /// Parses `extra-args` and rejects `--snapshot`. Unknown arguments only add a warning, because earlier
    /// releases accept them.
    pub(crate) fn parse(text: &str, warnings: &mut Vec<String>) -> Result<Self, Error> {
        let words =
            split_words(text).map_err(|reason| extra_args_error(format!("`extra-args`: {reason}")))?;

        let mut arguments = Self::default();
        let mut listed = Vec::new();
        let mut filters = Vec::new();
        let mut has_ignored = false;
        let mut words = words.into_iter();
        while let Some(word) = words.next() {
            let (flag, value) = split_flag(&word);
            let takes_value = FLAGS_WITH_VALUE.iter().any(|(_, long)| *long == flag);
            let value = if takes_value && value.is_none() { words.next() } else { value };
            let value = value.unwrap_or_default();
            match flag.as_str() {
                "--consistency" => arguments.consistency = Consistency::parse(&value, warnings),
                "--no-locks" if value != "false" => arguments.consistency = Consistency::None,
                "--where" => arguments.condition = Some(value).filter(|v| !v.trim().is_empty()),
                "--database" => arguments.tables.databases.extend(split_commas(&value)),
                "--tables-list" => listed.extend(split_commas(&value)),
                "--filter" => filters.extend(split_commas(&value)),
                "--snapshot" => {
                    return Err(unsupported_setting("`--snapshot` in `extra-args` of a mydumper block"));
                }
                _ => has_ignored = true,
            }
        }

        // A list of tables takes precedence over filter rules.
        let rules: Vec<CopyRule> = if listed.is_empty() {
            let filters = filters.iter().filter(|filter| !filter.starts_with('#'));
            filters.map(|filter| parse_filter_rule(filter)).collect::<Result<_, _>>()?
        } else {
            listed.iter().map(|name| parse_table_list_entry(name)).collect::<Result<_, _>>()?
        };
        if !rules.is_empty() {
            arguments.tables.rules = Some(rules);
        }

        if has_ignored {
            warnings.push(
                "in `extra-args` of a mydumper block, only `--consistency`, `--no-locks`, `--where`, \
                 `--database`, `--tables-list` and `--filter` have an effect"
                    .to_owned(),
            );
        }
        Ok(arguments)
    }
}

fn extra_args_error(message: String) -> Error {
    Code::ConfigYaml.error(message).with_workaround("Correct `extra-args` in `mydumpers`.")
}

/// Splits an argument into the long form of its flag and the attached value, if any.
fn split_flag(word: &str) -> (String, Option<String>) {
    if word.starts_with("--") {
        return match word.split_once('=') {
            Some((flag, value)) => (flag.to_owned(), Some(value.to_owned())),
            None => (word.to_owned(), None),
        };
    }

    for (short, long) in FLAGS_WITH_VALUE.into_iter().filter(|(short, _)| !short.is_empty()) {
        let Some(attached) = word.strip_prefix(short) else { continue };
        if attached.is_empty() {
            return (long.to_owned(), None);
        }
        let value = attached.strip_prefix('=').unwrap_or(attached);
        return (long.to_owned(), Some(value.to_owned()));
    }
    (word.to_owned(), None)
}

fn split_commas(value: &str) -> Vec<String> {
    value.split(',').map(|item| item.trim().to_owned()).filter(|item| !item.is_empty()).collect()
}

/// Converts a `DATABASE.TABLE` entry of `-T` to a rule that matches only that table.
fn parse_table_list_entry(name: &str) -> Result<CopyRule, Error> {
    let Some((schema, table)) = name.split_once('.').filter(|(s, t)| !s.is_empty() && !t.is_empty()) else {
        return Err(extra_args_error(format!("`--tables-list {name}`: expected DATABASE.TABLE")));
    };
    let exactly = |name: &str| format!("~^{}$", regex::escape(name.trim_matches('`')));
    Ok(CopyRule { copies: true, tables: TablePattern { schema: exactly(schema), table: exactly(table) } })
}

/// Parses a rule of `-f`, which uses TiDB's table filter syntax.
fn parse_filter_rule(rule: &str) -> Result<CopyRule, Error> {
    let broken = |reason: &str| extra_args_error(format!("`--filter {rule}`: {reason}"));
    let copies = !rule.starts_with('!');
    let patterns = rule.strip_prefix('!').unwrap_or(rule);

    let (schema, rest) = parse_name_pattern(patterns).map_err(broken)?;
    let rest = rest.strip_prefix('.').ok_or_else(|| broken("expected DATABASE.TABLE"))?;
    let (table, rest) = parse_name_pattern(rest).map_err(broken)?;
    if !rest.is_empty() {
        return Err(broken("unexpected text after the table name"));
    }
    Ok(CopyRule { copies, tables: TablePattern { schema, table } })
}

/// Converts the first name pattern in `text` to block-allow list syntax, and returns it with the remaining
/// text.
fn parse_name_pattern(text: &str) -> Result<(String, &str), &'static str> {
    let first = text.chars().next().ok_or("a name is missing")?;
    if matches!(first, '/' | '`' | '"') {
        parse_quoted_pattern(text, first)
    } else {
        parse_wildcard_pattern(text)
    }
}

/// Parses a regular expression between slashes, or an exact name between other quotes.
fn parse_quoted_pattern(text: &str, quote: char) -> Result<(String, &str), &'static str> {
    let (inner, rest) = text[1..].split_once(quote).ok_or("a quote is not closed")?;
    match quote {
        '/' if regex::Regex::new(inner).is_err() => Err("invalid regular expression"),
        '/' => Ok((format!("~{inner}"), rest)),
        _ => Ok((format!("~^{}$", regex::escape(inner)), rest)),
    }
}

/// Converts the wildcards before the next dot to an anchored regular expression.
fn parse_wildcard_pattern(text: &str) -> Result<(String, &str), &'static str> {
    let mut out = String::from("~^");
    let mut rest = text;
    while let Some(c) = rest.chars().next().filter(|c| *c != '.') {
        rest = &rest[c.len_utf8()..];
        match c {
            '*' => out.push_str(".*"),
            '?' => out.push('.'),
            '[' => {
                let (class, after) = rest.split_once(']').ok_or("`[` is not closed")?;
                let negated = class.strip_prefix('!');
                out.push_str(if negated.is_some() { "[^" } else { "[" });
                for c in negated.unwrap_or(class).chars() {
                    if c != '-' && !c.is_alphanumeric() {
                        out.push('\\');
                    }
                    out.push(c);
                }
                out.push(']');
                rest = after;
            }
            '\\' => {
                let next = rest.chars().next().ok_or("the text ends with a backslash")?;
                out.push_str(&regex::escape(next.encode_utf8(&mut [0; 4])));
                rest = &rest[next.len_utf8()..];
            }
            c if c.is_alphanumeric() || "_$-".contains(c) || !c.is_ascii() => {
                out.push_str(&regex::escape(c.encode_utf8(&mut [0; 4])));
            }
            _ => return Err("a special character needs quotes or a backslash"),
        }
    }

    if out == "~^" {
        return Err("a name is missing");
    }
    out.push('$');
    match regex::Regex::new(&out[1..]) {
        Ok(_) => Ok((out, rest)),
        Err(_) => Err("invalid pattern"),
    }
}

/// Splits `text` into words at whitespace, honouring quotes and backslash escapes.
fn split_words(text: &str) -> Result<Vec<String>, &'static str> {
    let mut words = Vec::new();
    // An empty pair of quotes is a word too, so `None` differs from an empty string.
    let mut word = None::<String>;
    let mut quote = None;

    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (c, quote) {
            (c, Some(open)) if c == open => quote = None,
            ('\\', Some('"') | None) => {
                word.get_or_insert_default().push(chars.next().ok_or("the text ends with a backslash")?);
            }
            (c, Some(_)) => word.get_or_insert_default().push(c),
            ('"' | '\'', None) => {
                word.get_or_insert_default();
                quote = Some(c);
            }
            (c, None) if c.is_whitespace() => words.extend(word.take()),
            (c, None) => word.get_or_insert_default().push(c),
        }
    }

    words.extend(word);
    if quote.is_some() { Err("a quote is not closed") } else { Ok(words) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> (DumpArguments, usize) {
        let mut warnings = Vec::new();
        (DumpArguments::parse(text, &mut warnings).unwrap(), warnings.len())
    }

    #[test]
    fn consistency_is_parsed_among_other_arguments() {
        for (arguments, expected, warning_count) in [
            ("", Consistency::Auto, 0),
            ("--consistency auto", Consistency::Auto, 0),
            ("--consistency=lock", Consistency::Lock, 0),
            ("-F 64MiB --consistency \"flush\" --statement-size=100", Consistency::Flush, 1),
            ("--no-locks", Consistency::None, 0),
            ("--consistency snapshot", Consistency::Auto, 1),
            ("--consistency", Consistency::Auto, 1),
            ("--escape-backslash", Consistency::Auto, 1),
        ] {
            let (found, warnings) = parsed(arguments);
            assert_eq!((found.consistency, warnings), (expected, warning_count), "{arguments}");
        }
    }

    #[test]
    fn tables_and_rows_are_selected_as_in_dumpling() {
        let (found, _) = parsed("--where \"id > 10 AND v = 'a b'\" -B shop,log");
        assert_eq!(found.condition.as_deref(), Some("id > 10 AND v = 'a b'"));
        assert_eq!(
            (found.tables.databases.as_slice(), found.tables.rules),
            (&["shop".into(), "log".into()][..], None)
        );
        let rules = |text: &str| {
            let rules = parsed(text).0.tables.rules.unwrap().into_iter();
            rules.map(|r| format!("{} {} {}", r.copies, r.tables.schema, r.tables.table)).collect::<Vec<_>>()
        };
        assert_eq!(rules("-Tshop.a,shop.b"), ["true ~^shop$ ~^a$", "true ~^shop$ ~^b$"]);
        assert_eq!(
            rules("-f '*.*' --filter='!shop.t[0-3]_?,!/^log/.`a.b`'"),
            ["true ~^.*$ ~^.*$", "false ~^shop$ ~^t[0-3]_.$", "false ~^log ~^a\\.b$"]
        );
        assert_eq!(rules("-T a.b -f '*.*'"), ["true ~^a$ ~^b$"], "-T overrides -f");
        for bad in
            ["-T shop", "-f shop", "-f 'a.b.c'", "-f 'a.['", "--where 'x", "--snapshot 5", "-f '/(/.*'"]
        {
            assert!(DumpArguments::parse(bad, &mut Vec::new()).is_err(), "{bad}");
        }
    }
}
