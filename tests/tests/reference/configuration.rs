//! `configuration.md`: the types as which the four files are read.

use std::collections::BTreeSet;

use dm_proto::config::{MasterFile, SourceConfig, TaskConfig, WorkerFile};
use dm_schema::EVENT_NAMES;
use schemars::schema_for;
use serde_json::Value;

use crate::page::{About, capitalized, code, compare, table};

const HEAD: &str = "# Configuration files

Unknown keys are refused, with their line. A duration is a text such as `500ms`, `10s` or `1h30m`; a size is a number of bytes or a text such as
`64MiB`. A pattern for names is a text with `*` at its end, `?` and `[a-z]`, or a regular expression after `~`.

In the headings `NAME` stands for a name of your choice, and `[]` for the entries of a list.

- [The task file](#the-task-file), for `dmctl start-task`
- [The source file](#the-source-file), for `dmctl operate-source create`
- [dm-master.toml](#dm-mastertoml), for `dm-master --config`
- [dm-worker.toml](#dm-workertoml), for `dm-worker --config`
";

/// The keys of one file.
pub struct File {
    pub title: &'static str,
    pub sections: Vec<Section>,
}

/// Keys that stand together: those of the file itself, or those of a block in it.
pub struct Section {
    /// Keys that lead to it; `NAME` stands for any name, `-` for an entry of a list.
    pub path: Vec<String>,
    pub keys: Vec<Key>,
}

pub struct Key {
    pub name: String,
    /// In words.
    pub kind: String,
    pub about: About,
}

pub fn files() -> [File; 4] {
    [
        ("The task file", TaskConfig::schema().to_value()),
        ("The source file", SourceConfig::schema().to_value()),
        ("dm-master.toml", schema_for!(MasterFile).to_value()),
        ("dm-worker.toml", schema_for!(WorkerFile).to_value()),
    ]
    .map(|(title, schema)| File { title, sections: sections(&schema) })
}

#[test]
fn configuration() {
    let mut text = HEAD.to_owned();
    for file in files() {
        text += &format!("\n## {}\n", file.title);
        for section in &file.sections {
            if !section.path.is_empty() {
                text += &format!("\n### `{}`\n", section.path.join(".").replace(".-", "[]"));
            }
            text += &section.text();
        }
    }
    compare("configuration.md", &text);
}

impl Section {
    fn text(&self) -> String {
        let starting = |word: &str| {
            let of =
                |key: &Key| Some(vec![code(&key.name), capitalized(key.about.meaning.strip_prefix(word)?)]);
            self.keys.iter().filter_map(of).collect::<Vec<_>>()
        };
        let (idle, refused) = (starting("No effect: "), starting("Refused: "));
        let counts =
            |key: &&Key| !["No effect: ", "Refused: "].iter().any(|w| key.about.meaning.starts_with(w));
        let rows: Vec<Vec<String>> = self.keys.iter().filter(counts).map(Key::row).collect();
        let mut text = String::new();
        for (before, head, rows) in [
            ("", &["Key", "Type", "Default", "Meaning"][..], rows),
            ("Keys of DM that are accepted and have no effect:\n\n", &["Key", "Why"], idle),
            ("Keys of DM that are refused:\n\n", &["Key", "Why"], refused),
        ] {
            if !rows.is_empty() {
                text += &format!("\n{before}{}", table(head, rows));
            }
        }
        text
    }
}

impl Key {
    fn row(&self) -> Vec<String> {
        let About { meaning, default } = &self.about;
        vec![code(&self.name), self.kind.clone(), default.clone(), meaning.clone()]
    }
}

/// The keys of a schema, block after block; one that may stand at several places is described at the first.
fn sections(schema: &Value) -> Vec<Section> {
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
                let kind = kind(schema, key, &mut inside, &mut |name, path, block| {
                    if described.insert(name.to_owned()) {
                        next.push((path.to_vec(), block.clone()));
                    }
                });
                keys.push(Key { name: name.clone(), kind, about: about(name, key) });
            }
            found.push(Section { path, keys });
        }
        waiting = next;
    }
    found
}

fn about(name: &str, key: &Value) -> About {
    let mut about = About::new(key["description"].as_str().unwrap_or_default());
    let values = key["x-values"].as_array().into_iter().flatten().filter_map(Value::as_str);
    // Only the worker knows them.
    let events = EVENT_NAMES.iter().copied().filter(|_| name == "events");
    let values: Vec<String> = values.chain(events).map(code).collect();
    if !values.is_empty() {
        about.meaning += &format!(" Values: {}.", values.join(", "));
    }
    about
}

/// A type in words. `path` grows by what leads from the key to a block, and `block` hears of each block.
fn kind(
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
            false => kind(root, found, path, block),
        };
    }
    if let Some(choices) = key["anyOf"].as_array() {
        let some = choices.iter().find(|choice| choice["type"] != "null").unwrap();
        return kind(root, some, path, block);
    }
    let types = match &key["type"] {
        Value::Array(types) => types.clone(),
        one => vec![one.clone()],
    };
    match types.iter().find_map(|t| t.as_str().filter(|t| *t != "null")) {
        Some("string") => "text".to_owned(),
        Some("integer" | "number") => "number".to_owned(),
        Some("boolean") => "`true`, `false`".to_owned(),
        Some("array") => {
            path.push("-".to_owned());
            format!("list of {}s", kind(root, &key["items"], path, block))
        }
        Some("object") => {
            path.push("NAME".to_owned());
            format!("{}s by name", kind(root, &key["additionalProperties"], path, block))
        }
        other => panic!("a key of type {other:?}: {key}"),
    }
}
