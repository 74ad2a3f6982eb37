//! A YAML configuration file as a tree. Key order is preserved, but comments are not.
use std::{fmt, mem, ops::Range};

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};
use serde_saphyr::Spanned;

use super::{secret::REDACTED, yaml};
use crate::error::{Code, Error};

/// Keys whose values are never shown.
const SECRET_KEYS: [&str; 2] = ["password", "ssl-key-base64"];
/// The key of a map from column names to choices. A column may be called `password` or `security`.
const COLUMN_MAP_KEY: &str = "latin1";

/// Any YAML value.
#[derive(Clone, Default, PartialEq)]
pub(super) enum YamlNode {
    #[default]
    Null,
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    Float(f64),
    /// A boolean or number with its byte range in the file. It exists only during [`Self::parse`].
    Located(Box<YamlNode>, Range<usize>),
    Text(String),
    Secret(String),
    List(Vec<YamlNode>),
    Map(Vec<(String, YamlNode)>),
}

impl YamlNode {
    /// Parses a YAML file.
    pub(super) fn parse(file: &str) -> Result<Self, Error> {
        let mut node: Self = yaml::decode(file, "the configuration")?;
        node.preserve_spelling(file);
        Ok(node)
    }

    /// Converts booleans and numbers to text if serialising them would change their spelling in `file`. Such
    /// a value may be a name, and `0001` is not the same name as `1`.
    fn preserve_spelling(&mut self, file: &str) {
        match self {
            Self::Located(value, range) => {
                let value = mem::take(&mut **value);
                let written = file.get(range.clone()).unwrap_or_default();
                let keeps_spelling = value.to_yaml().is_ok_and(|text| text.trim_end() == written);
                // The range of a tagged value includes the tag.
                let needs_text =
                    !keeps_spelling && yaml::decode(written, "a value").is_ok_and(|read: Self| read == value);
                *self = if needs_text { Self::Text(written.to_owned()) } else { value };
            }
            Self::List(items) => {
                for item in items {
                    item.preserve_spelling(file);
                }
            }
            Self::Map(items) => {
                for (_, item) in items {
                    item.preserve_spelling(file);
                }
            }
            _ => {}
        }
    }

    /// Serialises the tree as YAML.
    pub(super) fn to_yaml(&self) -> Result<String, Error> {
        // Omit the cause, which could quote a secret.
        let text = serde_saphyr::to_string(self).map_err(|_| {
            Code::ConfigYaml
                .error("cannot serialise the configuration as YAML")
                .with_workaround(Code::Internal.entry().workaround)
        })?;
        // Use the same quotes as DM, because scripts replace the placeholder with `sed`.
        Ok(text.replace(&format!(": \"{REDACTED}\"\n"), &format!(": '{REDACTED}'\n")))
    }

    /// Returns the entries in file order, or `None` if the node is not a map.
    pub(super) fn entries(&mut self) -> Option<&mut Vec<(String, YamlNode)>> {
        match self {
            Self::Map(entries) => Some(entries),
            _ => None,
        }
    }

    /// Removes passwords and `security` blocks.
    pub(super) fn remove_secrets(&mut self) {
        match self {
            Self::Map(items) => {
                items.retain(|(key, value)| !matches!(value, Self::Secret(_)) && key != "security");
                for (_, item) in items.iter_mut().filter(|(key, _)| key != COLUMN_MAP_KEY) {
                    item.remove_secrets();
                }
            }
            Self::List(items) => {
                for item in items {
                    item.remove_secrets();
                }
            }
            _ => {}
        }
    }

    /// Replaces each `******` with the secret at the same path in `other`, if host, port and user are
    /// unchanged.
    pub(super) fn restore_secrets(&mut self, other: &Self) {
        match (self, other) {
            (Self::Secret(hidden), Self::Secret(stored)) if hidden == REDACTED => hidden.clone_from(stored),
            // Changing the address must not send the stored password to a different server.
            (Self::Map(items), Self::Map(others)) if same_account(items, others) => {
                for (key, value) in items {
                    if let Some((_, other)) = others.iter().find(|(k, _)| k == key) {
                        value.restore_secrets(other);
                    }
                }
            }
            _ => {}
        }
    }

    /// Replaces every secret with the result of `change`.
    pub(super) fn map_secrets(&mut self, change: &impl Fn(&str) -> String) {
        match self {
            Self::Secret(secret) => *secret = change(secret),
            Self::List(items) => {
                for item in items {
                    item.map_secrets(change);
                }
            }
            Self::Map(items) => {
                for (_, item) in items {
                    item.map_secrets(change);
                }
            }
            Self::Null
            | Self::Bool(_)
            | Self::Signed(_)
            | Self::Unsigned(_)
            | Self::Float(_)
            | Self::Located(..)
            | Self::Text(_) => {}
        }
    }
}

/// Returns the value of `key` in the entries of a map.
pub(super) fn find_value<'a>(entries: &'a [(String, YamlNode)], key: &str) -> Option<&'a YamlNode> {
    entries.iter().find(|(k, _)| k == key).map(|(_, value)| value)
}

/// Returns whether two maps have the same `host`, `port` and `user`.
fn same_account(one: &[(String, YamlNode)], other: &[(String, YamlNode)]) -> bool {
    ["host", "port", "user"].iter().all(|key| find_value(one, key) == find_value(other, key))
}

impl<'de> Deserialize<'de> for YamlNode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

/// Attaches the byte range to a boolean or number. Other nodes are returned unchanged.
fn with_location(found: Spanned<YamlNode>) -> YamlNode {
    let span = found.defined.span();
    let range = span.byte_offset().zip(span.byte_len()).and_then(|(from, length)| {
        Some(usize::try_from(from).ok()?..usize::try_from(from.checked_add(length)?).ok()?)
    });

    match (found.value, range) {
        (
            value @ (YamlNode::Bool(_) | YamlNode::Signed(_) | YamlNode::Unsigned(_) | YamlNode::Float(_)),
            Some(range),
        ) => YamlNode::Located(Box::new(value), range),
        (value, _) => value,
    }
}

/// Turns the choices in a map of columns back into text, where a column's name has made them secrets.
fn with_plain_choices(mut columns: YamlNode) -> YamlNode {
    for (_, value) in columns.entries().into_iter().flatten() {
        if let YamlNode::Secret(choice) = value
            && matches!(choice.as_str(), "convert" | "utf8")
        {
            *value = YamlNode::Text(mem::take(choice));
        }
    }
    columns
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = YamlNode;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<YamlNode, E> {
        Ok(YamlNode::Null)
    }

    fn visit_none<E: de::Error>(self) -> Result<YamlNode, E> {
        Ok(YamlNode::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<YamlNode, D::Error> {
        YamlNode::deserialize(deserializer)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<YamlNode, E> {
        Ok(YamlNode::Bool(value))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<YamlNode, E> {
        Ok(YamlNode::Signed(value))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<YamlNode, E> {
        Ok(YamlNode::Unsigned(value))
    }

    // No setting is so large, so such a number is a name. `preserve_spelling` restores its digits.
    fn visit_i128<E: de::Error>(self, value: i128) -> Result<YamlNode, E> {
        Ok(YamlNode::Float(value as f64))
    }

    fn visit_u128<E: de::Error>(self, value: u128) -> Result<YamlNode, E> {
        Ok(YamlNode::Float(value as f64))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<YamlNode, E> {
        Ok(YamlNode::Float(value))
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<YamlNode, E> {
        Ok(YamlNode::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<YamlNode, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(with_location(item));
        }
        Ok(YamlNode::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut items: A) -> Result<YamlNode, A::Error> {
        let mut map = Vec::new();
        while let Some(key) = items.next_key::<String>()? {
            // Always read a secret as text, or `0123` would lose its leading zero.
            let value = if SECRET_KEYS.iter().any(|secret| key.eq_ignore_ascii_case(secret)) {
                items.next_value::<Option<String>>()?.map_or(YamlNode::Null, YamlNode::Secret)
            } else if key == COLUMN_MAP_KEY {
                with_plain_choices(with_location(items.next_value()?))
            } else {
                with_location(items.next_value()?)
            };
            map.push((key, value));
        }
        Ok(YamlNode::Map(map))
    }
}

impl Serialize for YamlNode {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Signed(value) => serializer.serialize_i64(*value),
            Self::Unsigned(value) => serializer.serialize_u64(*value),
            Self::Float(value) => serializer.serialize_f64(*value),
            Self::Located(value, _) => value.serialize(serializer),
            Self::Text(value) | Self::Secret(value) => serializer.serialize_str(value),
            Self::List(items) => serializer.collect_seq(items),
            Self::Map(items) => serializer.collect_map(items.iter().map(|(key, value)| (key, value))),
        }
    }
}
