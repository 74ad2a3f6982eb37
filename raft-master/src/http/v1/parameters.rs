//! Parameters in the path and in the query of a request.
use std::collections::BTreeMap;

use axum::{RequestPartsExt, extract::Path, http::request::Parts};
use serde_json::{Value, json};

use super::api_error::ApiError;

/// A parameter of the query, for the OpenAPI document and for reading it.
#[derive(Clone, Copy, Debug)]
pub enum Query {
    /// `true` or `false`.
    Flag(&'static str, &'static str),
    /// Any text.
    Text(&'static str, &'static str),
    /// Any number of texts, each in a parameter of its own.
    List(&'static str, &'static str),
    /// One of these.
    Choice(&'static str, &'static str, &'static [&'static str]),
}

impl Query {
    fn name(self) -> &'static str {
        match self {
            Self::Flag(name, _) | Self::Text(name, _) | Self::List(name, _) | Self::Choice(name, ..) => name,
        }
    }

    /// For the document.
    pub fn describe(self) -> Value {
        let (says, schema) = match self {
            Self::Flag(_, says) => (says, json!({ "type": "boolean" })),
            Self::Text(_, says) => (says, json!({ "type": "string" })),
            Self::List(_, says) => (says, json!({ "type": "array", "items": { "type": "string" } })),
            Self::Choice(_, says, values) => {
                (says, json!({ "type": "string", "enum": ([values, &[""]].concat()) }))
            }
        };
        json!({ "name": self.name(), "in": "query", "required": false, "description": says, "schema": schema })
    }

    fn check(self, given: &[&str]) -> Result<(), ApiError> {
        let name = self.name();
        match (self, given) {
            (Self::List(..), _) | (_, []) | (Self::Text(..), [_]) => Ok(()),
            (Self::Flag(..), ["true" | "false"]) => Ok(()),
            // Forms send a field in which nothing is chosen.
            (Self::Choice(.., values), [value]) if value.is_empty() || values.contains(value) => Ok(()),
            (Self::Flag(..), [_]) => Err(ApiError::bad(format!("`{name}` is neither `true` nor `false`"))),
            (Self::Choice(.., values), [_]) => {
                Err(ApiError::bad(format!("`{name}` is none of {}", values.join(", "))))
            }
            _ => Err(ApiError::bad(format!("`{name}` is given more than once"))),
        }
    }
}

/// Names in the path, and the query.
#[derive(Clone, Debug, Default)]
pub struct Parameters {
    path: BTreeMap<String, String>,
    query: Vec<(String, String)>,
}

impl Parameters {
    /// Reads them; `known` are the parameters of the operation.
    pub async fn of(parts: &mut Parts, known: &[Query]) -> Result<Self, ApiError> {
        let path = parts.extract::<Path<BTreeMap<String, String>>>().await;
        let Path(path) = path.map_err(|rejection| ApiError::bad(rejection.body_text()))?;
        let query = parts.extract::<axum::extract::Query<Vec<(String, String)>>>().await;
        let axum::extract::Query(query) = query.map_err(|rejection| ApiError::bad(rejection.body_text()))?;
        let parameters = Self { path, query };
        known.iter().try_for_each(|query| query.check(&parameters.all(query.name())))?;
        Ok(parameters)
    }

    /// A name in the path.
    pub fn name(&self, key: &str) -> &str {
        self.path.get(key).map_or("", String::as_str)
    }

    fn all(&self, key: &str) -> Vec<&str> {
        self.query.iter().filter(|(k, _)| k == key).map(|(_, value)| value.as_str()).collect()
    }

    /// A text of the query.
    pub fn text(&self, key: &str) -> Option<&str> {
        self.all(key).first().copied().filter(|text| !text.is_empty())
    }

    /// A flag of the query.
    pub fn flag(&self, key: &str) -> Option<bool> {
        self.text(key).map(|text| text == "true")
    }

    /// A list of the query.
    pub fn list(&self, key: &str) -> Vec<String> {
        self.all(key).into_iter().filter(|text| !text.is_empty()).map(str::to_owned).collect()
    }
}
