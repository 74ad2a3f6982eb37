//! Generates `configuration.md` from the types of the four configuration files.

use std::collections::BTreeSet;

use dm_proto::config::{MasterFile, SourceConfig, TaskConfig, WorkerFile};
use dm_schema::EVENT_NAMES;
use schemars::schema_for;
use serde_json::Value;

use super::page::{HelpText, assert_page_up_to_date, capitalized, inline_code, markdown_table};

const HEAD: &str = "# Configuration files

An unknown key is rejected with its line number. A duration is a string such as `500ms`, `10s` or `1h30m`. A size is a number of bytes or a string such as
`64MiB`. A name pattern may contain `?`, `[a-z]` and a trailing `*`. A pattern that starts with `~` is a regular expression.

In the headings, `NAME` stands for a name of your choice, and `[]` for the entries of a list.

- [The task file](#the-task-file), for `dmctl start-task`
- [The source file](#the-source-file), for `dmctl operate-source create`
- [dm-master.toml](#dm-mastertoml), for `dm-master --config`
- [dm-worker.toml](#dm-workertoml), for `dm-worker --config`
";

/// The keys of one configuration file.
pub(super) struct ConfigFile {
    pub title: &'static str,
    pub sections: Vec<Section>,
}

/// The top-level keys of a file, or the keys of one nested block.
pub(super) struct Section {
    /// The keys that lead to the block. `NAME` stands for any name, and `-` for a list entry.
    pub path: Vec<String>,
    pub keys: Vec<Key>,
}

pub(super) struct Key {
    pub name: String,
    /// The type as the page shows it, such as `list of strings`.
    pub type_name: String,
    pub about: HelpText,
}

pub(super) fn config_files() -> [ConfigFile; 4] {
    [
        ("The task file", TaskConfig::schema().to_value()),
        ("The source file", SourceConfig::schema().to_value()),
        ("dm-master.toml", schema_for!(MasterFile).to_value()),
        ("dm-worker.toml", schema_for!(WorkerFile).to_value()),
    ]
    .map(|(title, schema)| ConfigFile { title, sections: schema_sections(&schema) })
}

#[test]
fn configuration_page_is_up_to_date() {
    let mut text = HEAD.to_owned();
    for file in config_files() {
        text += &format!("\n## {}\n", file.title);
        for section in &file.sections {
            if !section.path.is_empty() {
                text += &format!("\n### `{}`\n", section.path.join(".").replace(".-", "[]"));
            }
            text += &section.to_markdown();
        }
    }
    assert_page_up_to_date("configuration.md", &text);
}

impl Section {
    fn to_markdown(&self) -> String {
        let rows_with_prefix = |word: &str| {
            let to_row = |key: &Key| {
                Some(vec![inline_code(&key.name), capitalized(key.about.meaning.strip_prefix(word)?)])
            };
            self.keys.iter().filter_map(to_row).collect::<Vec<_>>()
        };
        let (ignored, rejected) = (rows_with_prefix("No effect: "), rows_with_prefix("Refused: "));
        let is_effective =
            |key: &&Key| !["No effect: ", "Refused: "].iter().any(|w| key.about.meaning.starts_with(w));
        let rows: Vec<Vec<String>> = self.keys.iter().filter(is_effective).map(Key::table_row).collect();
        let mut text = String::new();
        for (before, head, rows) in [
            ("", &["Key", "Type", "Default", "Description"][..], rows),
            ("DM keys that are accepted but have no effect:\n\n", &["Key", "Reason"], ignored),
            ("DM keys that are rejected:\n\n", &["Key", "Reason"], rejected),
        ] {
            if !rows.is_empty() {
                text += &format!("\n{before}{}", markdown_table(head, rows));
            }
        }
        text
    }
}

impl Key {
    fn table_row(&self) -> Vec<String> {
        let HelpText { meaning, default } = &self.about;
        vec![inline_code(&self.name), self.type_name.clone(), default.clone(), meaning.clone()]
    }
}

/// Returns the sections of a JSON schema, breadth first. A block that can appear in several places is
/// described only at the first.
fn schema_sections(schema: &Value) -> Vec<Section> {
    let mut found: Vec<Section> = Vec::new();
    let mut described = BTreeSet::new();
    let mut waiting = vec![(Vec::new(), schema.clone())];
    while !waiting.is_empty() {
        let mut next = Vec::new();
        for (path, object) in waiting {
            let mut keys = Vec::new();
            for (name, key) in object["properties"].as_object().into_iter().flatten() {
                let mut inside: Vec<String> = path.clone();
                inside.push(name.clone());
                let type_name = describe_type(schema, key, &mut inside, &mut |name, path, block| {
                    if described.insert(name.to_owned()) {
                        next.push((path.to_vec(), block.clone()));
                    }
                });
                keys.push(Key { name: name.clone(), type_name, about: describe_key(name, key) });
            }
            found.push(Section { path, keys });
        }
        waiting = next;
    }
    found
}

/// Returns the description of the key `name` from its JSON schema, followed by its allowed values.
fn describe_key(name: &str, key: &Value) -> HelpText {
    let mut about = HelpText::new(key["description"].as_str().unwrap_or_default());
    let values = key["x-values"].as_array().into_iter().flatten().filter_map(Value::as_str);
    // The event names are not in the schema, because only the worker knows them.
    let events = EVENT_NAMES.iter().copied().filter(|_| name == "events");
    let values: Vec<String> = values.chain(events).map(inline_code).collect();
    if !values.is_empty() {
        about.meaning += &format!(" Values: {}.", values.join(", "));
    }
    about
}

/// Returns the name of the type of `key`, such as `list of blocks`. Appends each list or map level to `path`,
/// and calls `block` with the name, path and schema of a nested block.
fn describe_type(
    root: &Value,
    key: &Value,
    path: &mut Vec<String>,
    block: &mut impl FnMut(&str, &[String], &Value),
) -> String {
    if let Some(name) = key["$ref"].as_str().and_then(|name| name.strip_prefix("#/$defs/")) {
        let found = &root["$defs"][name];
        return match found["properties"].is_object() {
            true => {
                block(name, path, found);
                "block".to_owned()
            }
            false => describe_type(root, found, path, block),
        };
    }
    if let Some(choices) = key["anyOf"].as_array() {
        let some = choices.iter().find(|choice| choice["type"] != "null").unwrap();
        return describe_type(root, some, path, block);
    }
    let types = match &key["type"] {
        Value::Array(types) => types.clone(),
        one => vec![one.clone()],
    };
    match types.iter().find_map(|t| t.as_str().filter(|t| *t != "null")) {
        Some("string") => "string".to_owned(),
        Some("integer" | "number") => "number".to_owned(),
        Some("boolean") => "`true`, `false`".to_owned(),
        Some("array") => {
            path.push("-".to_owned());
            format!("list of {}s", describe_type(root, &key["items"], path, block))
        }
        Some("object") => {
            path.push("NAME".to_owned());
            format!("map of {}s", describe_type(root, &key["additionalProperties"], path, block))
        }
        other => panic!("a key of type {other:?}: {key}"),
    }
}
