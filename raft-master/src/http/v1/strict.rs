//! Reads JSON as the OpenAPI document describes it. serde alone would accept a list of values in place of an object.
use std::cell::RefCell;

use dm_proto::config::did_you_mean;
use serde::{
    Deserializer,
    de::{
        IntoDeserializer, Visitor,
        value::{MapDeserializer, SeqDeserializer},
    },
    forward_to_deserialize_any,
};
use serde_json::{Map, Value};

/// A deserialiser that accepts only a JSON object for a struct. Its errors name the field but never quote a
/// value.
pub(super) struct StrictDeserializer<'a> {
    value: Value,
    /// The name of the field that contains the value.
    field: String,
    /// The valid fields of the struct that contains the value.
    siblings: &'static [&'static str],
    /// Collects the names of unknown fields, each with the valid name that it resembles.
    unknown: &'a RefCell<Vec<String>>,
}

impl<'a> StrictDeserializer<'a> {
    /// Creates the deserialiser for a request body. Unknown fields are ignored, as in DM, and their names are
    /// added to `unknown`.
    pub(super) fn new(value: Value, unknown: &'a RefCell<Vec<String>>) -> Self {
        Self { value, field: "body".to_owned(), siblings: &[], unknown }
    }

    /// Runs `read` on the value, and attributes an error that names no field yet to this field.
    fn read<T>(self, read: impl FnOnce(Value) -> Result<T, Error>) -> Result<T, Error> {
        let field = self.field;
        read(self.value).map_err(|error| match error {
            Error::InvalidValue => Error::InvalidField(field),
            named => named,
        })
    }
}

/// Passes the members of a JSON object to `visitor`. `siblings` is empty unless the visitor reads a struct.
fn visit_object<'de, V: Visitor<'de>>(
    items: Map<String, Value>,
    siblings: &'static [&'static str],
    unknown: &RefCell<Vec<String>>,
    visitor: V,
) -> Result<V::Value, Error> {
    let item = |(field, value): (String, Value)| {
        (field.clone(), StrictDeserializer { value, field, siblings, unknown })
    };
    visitor.visit_map(MapDeserializer::new(items.into_iter().map(item)))
}

/// Why a request body does not match its type. serde's own messages are dropped, because they can quote a password.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("missing field `{0}`")]
    MissingField(&'static str),
    #[error("the request has an unknown field; the valid fields are {}{suggestion}", .valid.join(", "))]
    UnknownField { valid: &'static [&'static str], suggestion: String },
    #[error("invalid value for field `{0}`")]
    InvalidField(String),
    #[error("invalid value")]
    InvalidValue,
}

impl serde::de::Error for Error {
    fn custom<T: std::fmt::Display>(_: T) -> Self {
        Self::InvalidValue
    }

    fn unknown_field(name: &str, expected: &'static [&'static str]) -> Self {
        Self::UnknownField { valid: expected, suggestion: did_you_mean(name, expected.iter().copied()) }
    }

    fn missing_field(field: &'static str) -> Self {
        Self::MissingField(field)
    }
}

impl IntoDeserializer<'_, Error> for StrictDeserializer<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for StrictDeserializer<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let field = self.field.clone();
        let unknown = self.unknown;
        self.read(|value| match value {
            Value::Array(items) => {
                let item = |value| StrictDeserializer { value, field: field.clone(), siblings: &[], unknown };
                visitor.visit_seq(SeqDeserializer::new(items.into_iter().map(item)))
            }
            Value::Object(items) => visit_object(items, &[], unknown, visitor),
            value => value.deserialize_any(visitor).map_err(|_| Error::InvalidValue),
        })
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let unknown = self.unknown;
        self.read(|value| match value {
            Value::Object(items) => visit_object(items, fields, unknown, visitor),
            _ => Err(Error::InvalidValue),
        })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.read(|value| value.deserialize_enum(name, variants, visitor).map_err(|_| Error::InvalidValue))
    }

    /// Records an unknown field. serde calls this method for fields that the struct does not have.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let suggestion = did_you_mean(&self.field, self.siblings.iter().copied());
        self.unknown.borrow_mut().push(self.field + &suggestion);
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct newtype_struct seq tuple
        tuple_struct map identifier
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::json;

    use super::*;
    use crate::http::v1::schema::{StartTaskRequest, TaskRequest};

    #[test]
    fn an_array_is_rejected_in_place_of_an_object_at_any_depth() {
        let unknown = RefCell::default();
        assert!(
            StartTaskRequest::deserialize(StrictDeserializer::new(json!([null, null]), &unknown)).is_err()
        );
        assert!(
            StartTaskRequest::deserialize(StrictDeserializer::new(json!({ "remove_meta": null }), &unknown))
                .is_ok()
        );
        let task = |session: Value| {
            json!({ "task": {
                "name": "t", "task_mode": "load&sync", "enhance_online_schema_change": true, "on_duplicate": "error",
                "target_config": { "host": "h", "port": 1, "user": "u", "password": "", "session": session },
                "table_migrate_rule": [], "source_config": { "source_conf": [{ "source_name": "s" }] },
            } })
        };
        let read = |session| TaskRequest::deserialize(StrictDeserializer::new(task(session), &unknown));
        assert!(read(json!({ "foreign_key_checks": "0" })).is_ok() && unknown.borrow().is_empty());
        for bad in [json!(["0"]), json!("hunter2"), json!({ "foreign_key_checks": "hunter2" })] {
            let error = read(bad).unwrap_err().to_string();
            assert!(error.starts_with("invalid value for field `") && !error.contains("hunter2"), "{error}");
        }
        assert!(read(json!({ "sql_mode": { "more": ["hunter2"] } })).is_ok());
        assert_eq!(*unknown.borrow(), ["sql_mode"]);
    }
}
