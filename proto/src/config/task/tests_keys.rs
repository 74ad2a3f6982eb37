//! Checks that `full-example.yaml` has every key of a task file. Other tests iterate over the example, so
//! they cover new keys automatically.
#![allow(clippy::unwrap_used)]
use std::collections::BTreeSet;

use serde::{
    Deserialize,
    de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor, value::Error},
    forward_to_deserialize_any,
};

use super::{TaskConfig, raw::TaskYaml};
use crate::config::without_secrets;

const EXAMPLE: &str = include_str!("full-example.yaml");
/// The keys of `transform`, which the full example's shard mode rules out.
const TRANSFORM_EXAMPLE: &str = include_str!("../transform/example.yaml");

/// A deserializer that supplies a dummy value for every field and records its path. `*` stands for a block
/// name or a list item.
struct KeyCollector<'a> {
    path: String,
    found: &'a mut BTreeSet<String>,
}

struct Fields<'a> {
    path: String,
    names: std::vec::IntoIter<&'static str>,
    name: &'static str,
    found: &'a mut BTreeSet<String>,
}

impl<'de> MapAccess<'de> for Fields<'_> {
    type Error = Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Error> {
        let Some(name) = self.names.next() else { return Ok(None) };
        self.name = name;
        seed.deserialize(serde::de::value::StrDeserializer::new(name)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Error> {
        let path = format!("{}/{}", self.path, self.name);
        if self.name != "*" {
            self.found.insert(path.clone());
        }
        seed.deserialize(KeyCollector { path, found: self.found })
    }
}

struct SingleItem<'a>(Option<KeyCollector<'a>>);

impl<'de> SeqAccess<'de> for SingleItem<'_> {
    type Error = Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Error> {
        self.0.take().map(|item| seed.deserialize(item)).transpose()
    }
}

impl<'de> Deserializer<'de> for KeyCollector<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(String::new())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // Skip the alias, which would be a duplicate field.
        let names = fields.iter().copied().filter(|name| *name != "multipleRows").collect::<Vec<_>>();
        visitor.visit_map(Fields { path: self.path, names: names.into_iter(), name: "", found: self.found })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let names = vec!["*"].into_iter();
        visitor.visit_map(Fields { path: self.path, names, name: "", found: self.found })
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let path = format!("{}/*", self.path);
        visitor.visit_seq(SingleItem(Some(KeyCollector { path, found: self.found })))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(serde::de::value::StrDeserializer::new(variants[0]))
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(false)
    }

    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u8(0)
    }

    fn deserialize_u16<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u16(0)
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u32(0)
    }

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(0)
    }

    fn deserialize_i64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i64(0)
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i128 u128 f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct tuple tuple_struct identifier
        ignored_any
    }
}

/// Adds the path of every key in `value` to `found`, with `*` for block names and list items.
fn collect_key_paths(
    value: &serde_json::Value,
    path: &str,
    known: &BTreeSet<String>,
    found: &mut BTreeSet<String>,
) {
    match value {
        serde_json::Value::Object(map) => {
            for (key, value) in map {
                let named = format!("{path}/{key}");
                let path = if known.contains(&named) { named.clone() } else { format!("{path}/*") };
                found.insert(path.clone());
                collect_key_paths(value, &path, known, found);
            }
        }
        serde_json::Value::Array(items) => {
            items.iter().for_each(|item| collect_key_paths(item, &format!("{path}/*"), known, found));
        }
        _ => {}
    }
}

#[test]
fn the_full_example_has_every_key() {
    let mut known = BTreeSet::new();
    TaskYaml::deserialize(KeyCollector { path: String::new(), found: &mut known }).unwrap();
    assert!(known.len() > 120 && known.contains("/validators/*/mode"), "{known:?}");
    let mut present = BTreeSet::new();
    for example in [EXAMPLE, TRANSFORM_EXAMPLE] {
        let tree = serde_json::to_value(crate::config::parse_yaml_tree(example).unwrap()).unwrap();
        collect_key_paths(&tree, "", &known, &mut present);
    }
    // Inline blocks and the legacy list name have the same keys as their sections.
    let elsewhere = [
        ("/mysql-instances/*/mydumper/", "/mydumpers/*/"),
        ("/mysql-instances/*/loader/", "/loaders/*/"),
        ("/mysql-instances/*/syncer/", "/syncers/*/"),
        ("/black-white-list/", "/block-allow-list/"),
    ];
    let covered = |key: &String| {
        let same = |(from, to): &(&str, &str)| {
            key.strip_prefix(from).is_some_and(|rest| present.contains(&format!("{to}{rest}")))
        };
        // Certificates have tests of their own.
        elsewhere.iter().any(same) || key.starts_with("/target-database/security")
    };
    let missing: Vec<_> = known.difference(&present).filter(|key| !covered(key)).collect();
    assert!(missing.is_empty(), "put them into full-example.yaml: {missing:?}");
}

#[test]
fn the_full_example_is_a_task() {
    let config = TaskConfig::parse(&without_secrets(EXAMPLE).unwrap()).unwrap();
    assert_eq!(config.subtasks.len(), 2);
}

#[test]
fn legacy_keys_take_effect_or_get_a_warning() {
    let parse = |list: &str, syncer: &str| {
        let file = format!(
            "name: t\ntask-mode: all\ntarget-database: {{host: h, port: 1, user: u}}\n{list}: {{l: {{do-dbs: [shop]}}}}\n\
             mysql-instances: [{{source-id: s, {list}: l, syncer: {{{syncer}}}}}]"
        );
        TaskConfig::parse(&file).unwrap()
    };
    assert_eq!(parse("black-white-list", "").subtasks, parse("block-allow-list", "").subtasks);
    assert!(parse("block-allow-list", "safe-mode-duration: 60s").warnings.is_empty());
    assert!(parse("block-allow-list", "safe-mode-duration: 1h").warnings[0].contains("safe-mode-duration"));
}
