//! Parameters in the path and in the query of a request.
use std::collections::BTreeMap;

use axum::{RequestPartsExt, extract::Path, http::request::Parts};
use serde_json::{Value, json};

use super::api_error::ApiError;

/// The declaration of a query parameter, with its name and description. It is used for validation and for the
/// OpenAPI document.
#[derive(Clone, Copy, Debug)]
pub(super) enum Query {
    /// `true` or `false`.
    Flag(&'static str, &'static str),
    /// An integer that is not negative.
    Number(&'static str, &'static str),
    /// Any text.
    Text(&'static str, &'static str),
    /// A string parameter that may be repeated.
    List(&'static str, &'static str),
    /// One of the listed values.
    Choice(&'static str, &'static str, &'static [&'static str]),
}

impl Query {
    fn name(self) -> &'static str {
        match self {
            Self::Flag(name, _)
            | Self::Number(name, _)
            | Self::Text(name, _)
            | Self::List(name, _)
            | Self::Choice(name, ..) => name,
        }
    }

    /// Returns the parameter's entry in the OpenAPI document.
    pub(super) fn describe(self) -> Value {
        let (description, schema) = match self {
            Self::Flag(_, description) => (description, json!({ "type": "boolean" })),
            Self::Number(_, description) => {
                (description, json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX }))
            }
            Self::Text(_, description) => (description, json!({ "type": "string" })),
            Self::List(_, description) => {
                (description, json!({ "type": "array", "items": { "type": "string" } }))
            }
            Self::Choice(_, description, values) => {
                (description, json!({ "type": "string", "enum": ([values, &[""]].concat()) }))
            }
        };
        json!({ "name": self.name(), "in": "query", "required": false, "description": description, "schema": schema })
    }

    /// Validates the values that a request has for this parameter.
    fn check(self, given: &[&str]) -> Result<(), ApiError> {
        let name = self.name();
        match (self, given) {
            (Self::List(..), _) | (_, []) | (Self::Text(..), [_]) => Ok(()),
            (Self::Flag(..), ["true" | "false" | "True" | "False"]) => Ok(()),
            // A form sends an empty value if nothing is selected.
            (Self::Choice(.., values), [value]) if value.is_empty() || values.contains(value) => Ok(()),
            (Self::Number(..), [value]) => value.parse::<u64>().map(drop).map_err(|_| {
                ApiError::bad_request(format!("query parameter `{name}` must be a non-negative integer"))
            }),
            (Self::Flag(..), [_]) => {
                Err(ApiError::bad_request(format!("query parameter `{name}` must be `true` or `false`")))
            }
            (Self::Choice(.., values), [_]) => Err(ApiError::bad_request(format!(
                "query parameter `{name}` must be one of {}",
                values.join(", ")
            ))),
            _ => Err(ApiError::bad_request(format!("query parameter `{name}` is given more than once"))),
        }
    }
}

/// The path and query parameters of a request.
#[derive(Clone, Debug, Default)]
pub(super) struct Parameters {
    path: BTreeMap<String, String>,
    query: Vec<(String, String)>,
}

impl Parameters {
    /// Extracts the parameters of a request and validates those that the operation declares in `known`.
    pub(super) async fn from_request(parts: &mut Parts, known: &[Query]) -> Result<Self, ApiError> {
        let path = parts.extract::<Path<BTreeMap<String, String>>>().await;
        let Path(path) = path.map_err(|rejection| ApiError::bad_request(rejection.body_text()))?;
        let query = parts.extract::<axum::extract::Query<Vec<(String, String)>>>().await;
        let axum::extract::Query(query) =
            query.map_err(|rejection| ApiError::bad_request(rejection.body_text()))?;

        let parameters = Self { path, query };
        for query in known {
            query.check(&parameters.query_values(query.name()))?;
        }
        Ok(parameters)
    }

    /// Returns the path parameter `key`, or an empty string if the route has none.
    pub(super) fn path_value(&self, key: &str) -> &str {
        self.path.get(key).map_or("", String::as_str)
    }

    fn query_values(&self, key: &str) -> Vec<&str> {
        self.query.iter().filter(|(k, _)| k == key).map(|(_, value)| value.as_str()).collect()
    }

    /// Returns the query parameter `key`, unless it is absent or empty.
    pub(super) fn text(&self, key: &str) -> Option<&str> {
        self.query_values(key).first().copied().filter(|text| !text.is_empty())
    }

    /// Returns the boolean query parameter `key`, if present.
    pub(super) fn flag(&self, key: &str) -> Option<bool> {
        self.text(key).map(|text| text.eq_ignore_ascii_case("true"))
    }

    /// Returns the integer query parameter `key`, if present.
    pub(super) fn number(&self, key: &str) -> Option<u64> {
        self.text(key)?.parse().ok()
    }

    /// Returns the non-empty values of the repeated query parameter `key`.
    pub(super) fn list(&self, key: &str) -> Vec<String> {
        self.query_values(key).into_iter().filter(|text| !text.is_empty()).map(str::to_owned).collect()
    }
}
