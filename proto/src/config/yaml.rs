//! Strict YAML decoding whose errors name the key and the line, and never show a value.

use crate::error::{Code, Error};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_saphyr::{Error as Yaml, Options, budget::BudgetBreach};

/// Decoding is recursive, and an unoptimised build uses tens of kilobytes of stack for each level. A valid file has at
/// most six levels.
const MAX_DEPTH: usize = 16;
const MAX_NODES: usize = 250_000;
/// Aliases can expand a small file to more text than the largest request has.
const MAX_TEXT_BYTES: usize = 16 << 20;

/// Returns the parser options for all YAML input, which limit its depth and size.
pub fn yaml_options() -> Options {
    serde_saphyr::options! {
        with_snippet: false,
        // Users' files and stored tasks have values such as `port: "3306"`.
        coerce_quoted_scalars: true,
        budget: serde_saphyr::budget! {
            max_depth: MAX_DEPTH,
            max_nodes: MAX_NODES,
            max_total_scalar_bytes: MAX_TEXT_BYTES,
        },
    }
}

/// Fails if `text` is too deep or has too many values. Other errors are left to the decoder of the file.
pub fn check_yaml_limits(text: &str) -> Result<(), Error> {
    match serde_saphyr::from_str_with_options::<IgnoredAny>(text, yaml_options()) {
        Err(error) if matches!(root_cause(&error), Yaml::Budget { .. }) => {
            Err(to_config_error(text, "the configuration", &error))
        }
        _ => Ok(()),
    }
}

/// Named blocks, each of which may be left empty.
pub(crate) type Section<T> = Option<std::collections::BTreeMap<String, Option<T>>>;

/// Decodes YAML, or returns the default for an empty document. Error messages start with `label`.
pub(crate) fn decode<T: DeserializeOwned + Default>(text: &str, label: &str) -> Result<T, Error> {
    let decoded: Result<Option<T>, Yaml> = serde_saphyr::from_str_with_options(text, yaml_options());
    decoded.map(Option::unwrap_or_default).map_err(|e| {
        let mut error = to_config_error(text, label, &e);
        if let Some(hint) = unicode_space_hint(text) {
            error.message.push_str(&hint);
        }
        error
    })
}

/// Returns a suffix for an error message if `text` contains a Unicode space that YAML does not treat as
/// whitespace. Text copied from a web page or a document often does.
fn unicode_space_hint(text: &str) -> Option<String> {
    let is_unicode_space =
        |c: &char| matches!(c, '\u{a0}' | '\u{2000}'..='\u{200b}' | '\u{202f}' | '\u{3000}');

    for (line, number) in text.lines().zip(1..) {
        if line.trim_start().starts_with('#') {
            continue;
        }
        let Some(found) = line.chars().find(is_unicode_space) else { continue };
        let name = if found == '\u{a0}' { "a non-breaking space" } else { "a special space" };
        return Some(format!(
            "; line {number} has {name} (U+{:04X}), which YAML does not treat as whitespace: replace it with \
             an ordinary space",
            u32::from(found)
        ));
    }
    None
}

/// Returns the error inside the wrappers that only add its location.
fn root_cause(error: &Yaml) -> &Yaml {
    match error.without_snippet() {
        Yaml::AliasError { error, .. } => root_cause(error),
        other => other,
    }
}

/// Converts a parser error to a configuration error that names the line and key in `text`.
fn to_config_error(text: &str, label: &str, error: &Yaml) -> Error {
    let error = root_cause(error);
    let line = error.location().map(|l| l.line()).filter(|line| *line > 0 && *line < u64::from(u32::MAX));
    let key = line.and_then(|line| key_on_line(text, line));
    let at = line.map_or(String::new(), |line| format!("line {line}: "));
    let with_key = |message: String| match &key {
        Some(key) => format!("{label}: {at}key `{key}`: {message}"),
        None => format!("{label}: {at}{message}"),
    };

    // Never quote a value, because it could be a misplaced password.
    Code::ConfigYaml.error(match error {
        Yaml::SerdeUnknownField { field, expected, .. } => format!(
            "{label}: {at}unknown key `{field}`{}",
            super::did_you_mean(field, expected.iter().copied())
        ),
        Yaml::DuplicateMappingKey { key: Some(key), .. } => {
            format!("{label}: {at}key `{key}` is given twice")
        }
        Yaml::InvalidScalar { ty, .. } => with_key(format!("the value is not of type {ty}")),
        Yaml::SerdeInvalidType { expected, .. } | Yaml::SerdeInvalidValue { expected, .. } => {
            with_key(format!("the value should be {expected}"))
        }
        Yaml::Budget { breach: BudgetBreach::Depth { .. }, .. } => {
            format!("{label}: {at}more than {MAX_DEPTH} levels of lists and maps")
        }
        Yaml::Budget { .. } => {
            format!("{label}: {at}more than {MAX_NODES} keys and values, or too many aliases")
        }
        Yaml::MultipleDocuments { .. } => format!("{label}: {at}more than one YAML document"),
        Yaml::Unexpected { expected, .. } => with_key(format!("the value should be {expected}")),
        other => format!("{label}: {}", other.to_string().lines().next().unwrap_or_default()),
    })
}

/// Returns the key of the value on `line` (1-based): the key on that line, or the nearest less indented key
/// above it.
fn key_on_line(text: &str, line: u64) -> Option<String> {
    let index = usize::try_from(line).ok()?.checked_sub(1)?;
    let here = text.lines().nth(index)?;
    if let Some(key) = leading_key(here) {
        return Some(key);
    }

    let indent = |line: &str| line.len() - line.trim_start_matches([' ', '-']).len();
    let parent_indent = indent(here).max(1);
    text.lines().take(index).filter(|above| indent(above) < parent_indent).filter_map(leading_key).last()
}

/// Returns the key with which `line` begins.
fn leading_key(line: &str) -> Option<String> {
    let (key, _) = line.trim_start_matches([' ', '-']).split_once(':')?;
    let key = key.trim().trim_matches(['"', '\'']);
    let is_plain = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    is_plain.then(|| key.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, Default, Deserialize)]
    #[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
    struct Sample {
        the_name: Option<String>,
        the_port: Option<u16>,
        on: Option<bool>,
        list: Option<Vec<String>>,
        map: Section<Inner>,
    }

    #[derive(Debug, Default, Deserialize)]
    #[serde(deny_unknown_fields, default)]
    struct Inner {
        password: Option<String>,
        n: Option<i64>,
    }

    fn message(text: &str) -> String {
        let error = decode::<Sample>(text, "file").unwrap_err();
        assert!(error.is(Code::ConfigYaml));
        error.message.clone()
    }

    #[test]
    fn numbers_decode_as_strings_and_empty_values_as_none() {
        let got: Sample =
            decode("the-name: 123456\nthe-port:\nlist:\nmap:\n  a:\n  b: {password: 00x}", "f").unwrap();
        assert_eq!(got.the_name.as_deref(), Some("123456"));
        assert!(got.the_port.is_none() && got.list.is_none() && got.on.is_none());
        let map = got.map.unwrap();
        assert!(map["a"].is_none());
        let b = map["b"].as_ref().unwrap();
        assert_eq!((b.password.as_deref(), b.n), (Some("00x"), None));
        assert!(decode::<Sample>("", "empty").is_ok());
        assert!(decode::<Sample>("# only a comment\n", "empty").is_ok());
    }

    #[test]
    fn deep_input_is_rejected_in_every_form() {
        let aliases: String = (1..80).map(|n| format!("k{n}: &a{n} [*a{}]\n", n - 1)).collect();
        let indented: String = (0..200).map(|n| format!("{}k:\n", " ".repeat(n))).collect();
        for text in [
            "- ".repeat(10_000),
            "[".repeat(100) + &"]".repeat(100),
            indented,
            format!("k0: &a0 x\n{aliases}"),
        ] {
            let parsed = crate::config::parse_yaml_tree(&text).map(drop);
            for error in [parsed.unwrap_err(), check_yaml_limits(&text).unwrap_err()] {
                assert!(error.message.contains("more than 16 levels"), "{}", error.message);
            }
        }
        assert!(crate::config::parse_yaml_tree(&("- ".repeat(MAX_DEPTH) + "x")).is_ok());
        assert!(check_yaml_limits("a: [").is_ok());
    }

    #[test]
    fn errors_name_key_and_line() {
        assert_eq!(
            message("the-name: a\nthe-prot: 1\n"),
            "file: line 2: unknown key `the-prot`; did you mean `the-port`?"
        );
        assert_eq!(
            message("map:\n  a:\n    pass: x\n"),
            "file: line 3: unknown key `pass`; did you mean `password`?"
        );
        assert_eq!(message("on: true\non: true\n"), "file: line 2: key `on` is given twice");
        assert_eq!(
            message("the-port: hunter2\n"),
            "file: line 1: key `the-port`: the value is not of type u16"
        );
        for text in ["on: hunter2", "list: hunter2", "map: hunter2", "map:\n  a: hunter2", "the-port: 70000"]
        {
            let message = message(text);
            assert!(message.contains("key `") && !message.contains("hunter2"), "{message}");
        }
        for text in [
            "the-name:\u{a0}a\n",
            "# \u{a0}\n\u{a0}on: true\n",
            "on\u{a0}: true\n",
            "the-port:\u{a0}1\non: true\n",
        ] {
            let message = message(text);
            assert!(message.contains("has a non-breaking space (U+00A0)"), "{text}: {message}");
        }
        for text in ["a: [", "- x", "{", "\t: x", "the-name: a\n---\nthe-name: b\n"] {
            assert!(message(text).starts_with("file: "), "{text}: {}", message(text));
        }
    }
}
