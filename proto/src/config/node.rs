//! A YAML configuration file as a tree. Key order is preserved, but comments are not.
use std::{fmt, mem, ops::Range};

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};
use serde_saphyr::Spanned;

use super::{secret::HIDDEN, yaml};
use crate::error::{Code, Error};

/// Keys whose values are never shown.
const SECRETS: [&str; 2] = ["password", "ssl-key-base64"];

/// Any YAML value.
#[derive(Clone, Default, PartialEq)]
pub(super) enum Node {
    #[default]
    Null,
    Bool(bool),
    Signed(i64),
    Unsigned(u64),
    Float(f64),
    /// A boolean or number with its byte range in the file. It exists only during [`Self::parse`].
    Placed(Box<Node>, Range<usize>),
    Text(String),
    Secret(String),
    List(Vec<Node>),
    Map(Vec<(String, Node)>),
}

impl Node {
    /// Parses a YAML file.
    pub(super) fn parse(file: &str) -> Result<Self, Error> {
        let mut node: Self = yaml::decode(file, "the configuration")?;
        node.spell(file);
        Ok(node)
    }

    /// Converts booleans and numbers to text if serialising them would change their spelling in `file`. Such
    /// a value may be a name, and `0001` is not the same name as `1`.
    fn spell(&mut self, file: &str) {
        match self {
            Self::Placed(value, range) => {
                let value = mem::take(&mut **value);
                let written = file.get(range.clone()).unwrap_or_default();
                let same = value.text().is_ok_and(|text| text.trim_end() == written);
                // The range of a tagged value includes the tag.
                let other = !same && yaml::decode(written, "a value").is_ok_and(|read: Self| read == value);
                *self = if other { Self::Text(written.to_owned()) } else { value };
            }
            Self::List(items) => items.iter_mut().for_each(|item| item.spell(file)),
            Self::Map(items) => items.iter_mut().for_each(|(_, item)| item.spell(file)),
            _ => {}
        }
    }

    /// Serialises the tree as YAML.
    pub(super) fn text(&self) -> Result<String, Error> {
        // Omit the cause, which could quote a secret.
        let text = serde_saphyr::to_string(self)
            .map_err(|_| Code::ConfigYaml.error("cannot serialise the configuration as YAML"))?;
        // Use the same quotes as DM, because scripts replace the placeholder with `sed`.
        Ok(text.replace(&format!(": \"{HIDDEN}\"\n"), &format!(": '{HIDDEN}'\n")))
    }

    /// Returns the entries in file order, or `None` if the node is not a map.
    pub(super) fn entries(&mut self) -> Option<&mut Vec<(String, Node)>> {
        match self {
            Self::Map(entries) => Some(entries),
            _ => None,
        }
    }

    /// Removes passwords and `security` blocks.
    pub(super) fn forget(&mut self) {
        match self {
            Self::Map(items) => {
                items.retain(|(key, value)| !matches!(value, Self::Secret(_)) && key != "security");
                items.iter_mut().for_each(|(_, item)| item.forget());
            }
            Self::List(items) => items.iter_mut().for_each(Self::forget),
            _ => {}
        }
    }

    /// Replaces each `******` with the secret at the same path in `other`, if host, port and user are
    /// unchanged.
    pub(super) fn keep(&mut self, other: &Self) {
        match (self, other) {
            (Self::Secret(hidden), Self::Secret(stored)) if hidden == HIDDEN => hidden.clone_from(stored),
            // Changing the address must not send the stored password to a different server.
            (Self::Map(items), Self::Map(others)) if same_account(items, others) => {
                for (key, value) in items {
                    if let Some((_, other)) = others.iter().find(|(k, _)| k == key) {
                        value.keep(other);
                    }
                }
            }
            _ => {}
        }
    }

    /// Replaces every secret with the result of `change`.
    pub(super) fn change(&mut self, change: &impl Fn(&str) -> String) {
        match self {
            Self::Secret(secret) => *secret = change(secret),
            Self::List(items) => items.iter_mut().for_each(|item| item.change(change)),
            Self::Map(items) => items.iter_mut().for_each(|(_, item)| item.change(change)),
            Self::Null
            | Self::Bool(_)
            | Self::Signed(_)
            | Self::Unsigned(_)
            | Self::Float(_)
            | Self::Placed(..)
            | Self::Text(_) => {}
        }
    }
}

/// Returns the value of `key` in the entries of a map.
pub(super) fn find<'a>(entries: &'a [(String, Node)], key: &str) -> Option<&'a Node> {
    entries.iter().find(|(k, _)| k == key).map(|(_, value)| value)
}

/// Returns whether two maps have the same `host`, `port` and `user`.
fn same_account(one: &[(String, Node)], other: &[(String, Node)]) -> bool {
    ["host", "port", "user"].iter().all(|key| find(one, key) == find(other, key))
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Any)
    }
}

/// Attaches the byte range to a boolean or number. Other nodes are returned unchanged.
fn placed(found: Spanned<Node>) -> Node {
    let span = found.defined.span();
    let range = span.byte_offset().zip(span.byte_len()).and_then(|(from, length)| {
        Some(usize::try_from(from).ok()?..usize::try_from(from.checked_add(length)?).ok()?)
    });
    match (found.value, range) {
        (value @ (Node::Bool(_) | Node::Signed(_) | Node::Unsigned(_) | Node::Float(_)), Some(range)) => {
            Node::Placed(Box::new(value), range)
        }
        (value, _) => value,
    }
}

struct Any;

impl<'de> Visitor<'de> for Any {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_none<E: de::Error>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        Node::deserialize(deserializer)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Bool(value))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Node, E> {
        Ok(Node::Signed(value))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Node, E> {
        Ok(Node::Unsigned(value))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Node, E> {
        Ok(Node::Float(value))
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Node, E> {
        Ok(Node::Text(value.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(placed(item));
        }
        Ok(Node::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let mut map = Vec::new();
        while let Some(key) = items.next_key::<String>()? {
            // Always read a secret as text, or `0123` would lose its leading zero.
            let value = if SECRETS.iter().any(|secret| key.eq_ignore_ascii_case(secret)) {
                items.next_value::<Option<String>>()?.map_or(Node::Null, Node::Secret)
            } else {
                placed(items.next_value()?)
            };
            map.push((key, value));
        }
        Ok(Node::Map(map))
    }
}

impl Serialize for Node {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Signed(value) => serializer.serialize_i64(*value),
            Self::Unsigned(value) => serializer.serialize_u64(*value),
            Self::Float(value) => serializer.serialize_f64(*value),
            Self::Placed(value, _) => value.serialize(serializer),
            Self::Text(value) | Self::Secret(value) => serializer.serialize_str(value),
            Self::List(items) => serializer.collect_seq(items),
            Self::Map(items) => serializer.collect_map(items.iter().map(|(key, value)| (key, value))),
        }
    }
}
