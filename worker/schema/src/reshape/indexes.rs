//! The indexes of a target table: those of its source table that have no excluded column, and those that the rule adds.

use super::TableRule;
use crate::{
    Key, KeyPart, SqlMode, TableModel,
    lex::{Token, tokenize_or_empty},
    model::{format_key, same_name},
};

/// An index that the source's table lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AddedIndex {
    pub key: Key,
    /// The options after the key parts, such as `WITH PARSER ngram`.
    pub options: String,
}

impl AddedIndex {
    /// Formats the index as in CREATE TABLE.
    pub(super) fn definition(&self) -> String {
        format!("{} {}", format_key(&self.key), self.options).trim_end().to_owned()
    }
}

impl TableRule {
    /// Returns the source's indexes that the target has unchanged.
    pub(super) fn source_keys<'t>(&self, source: &'t TableModel) -> impl Iterator<Item = &'t Key> {
        source.keys.iter().filter(|key| self.excluded_in_key(key).is_none())
    }

    /// Returns the target's other indexes. An added index is absent while the source lacks one of its columns, or has
    /// an index of the same name.
    pub(super) fn derived_indexes(&self, source: &TableModel) -> Vec<AddedIndex> {
        let mut derived: Vec<AddedIndex> = Vec::new();

        // The server needs an index for each foreign key and for the AUTO_INCREMENT column.
        let counters = source.columns.iter().filter(|column| column.auto_increment);
        let indexed_columns = (source.foreign_keys.iter().map(|key| key.columns.clone()))
            .chain(counters.map(|column| vec![column.name.clone()]));
        for columns in indexed_columns {
            let needed = Key::from_columns(String::new(), &columns);
            let is_covered = self.source_keys(source).any(|key| key.covers(&needed))
                || derived.iter().any(|index| index.key.covers(&needed));
            if is_covered {
                continue;
            }
            if let Some(key) = source.keys.iter().find(|key| key.covers(&needed)) {
                let mut key = key.clone();
                key.parts.retain(|part| self.excluded_in_part(part).is_none());
                if key.covers(&needed) {
                    derived.push(AddedIndex { key, options: String::new() });
                }
            }
        }

        for index in &self.indexes {
            let has_columns = key_columns(&index.key).all(|name| source.column(name).is_some());
            let is_name_free = !source.keys.iter().any(|key| same_name(&key.name, &index.key.name));
            if has_columns && is_name_free {
                derived.push(index.clone());
            }
        }
        derived
    }

    /// Returns an excluded column that an index uses.
    pub(super) fn excluded_in_key(&self, key: &Key) -> Option<&str> {
        key.parts.iter().find_map(|part| self.excluded_in_part(part))
    }

    fn excluded_in_part(&self, part: &KeyPart) -> Option<&str> {
        match &part.column {
            Some(column) => self.excluded.iter().map(String::as_str).find(|name| same_name(name, column)),
            None => self.excluded_in_text(&part.expression.0),
        }
    }

    /// Returns an excluded column that an expression uses.
    pub(super) fn excluded_in_text(&self, expression: &str) -> Option<&str> {
        self.excluded_in_tokens(&tokenize_or_empty(expression, SqlMode::default()))
    }

    pub(super) fn excluded_in_tokens(&self, tokens: &[Token<'_>]) -> Option<&str> {
        self.excluded.iter().map(String::as_str).find(|name| mentions_column(tokens, name))
    }
}

pub(super) fn key_columns(key: &Key) -> impl Iterator<Item = &str> {
    key.parts.iter().filter_map(|part| part.column.as_deref())
}

/// Returns whether two indexes have the same name, kind and key parts.
pub(super) fn is_same_key(one: &Key, other: &Key) -> bool {
    same_name(&one.name, &other.name) && one.unique == other.unique && has_same_parts(one, other)
}

/// Returns whether two indexes order the same values. The direction is ignored, as it is by older servers.
pub(super) fn has_same_parts(one: &Key, other: &Key) -> bool {
    let is_same_part = |(a, b): (&KeyPart, &KeyPart)| {
        a.prefix == b.prefix
            && same_name(a.column.as_deref().unwrap_or_default(), b.column.as_deref().unwrap_or_default())
    };
    one.special == other.special
        && one.parts.len() == other.parts.len()
        && one.parts.iter().zip(&other.parts).all(is_same_part)
}

/// Returns whether an expression has this identifier, other than as the name of a function.
pub(super) fn mentions_column(tokens: &[Token<'_>], column: &str) -> bool {
    tokens.iter().enumerate().any(|(at, token)| {
        let is_call = tokens.get(at + 1).is_some_and(|next| next.is_punct('('));
        !is_call && token.identifier().is_some_and(|name| same_name(&name, column))
    })
}
