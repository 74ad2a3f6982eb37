//! Groups equivalent definitions, so that 10,000 shards of one table take one trial.
use std::collections::HashMap;

use dm_schema::{
    SqlMode,
    lex::{Token, TokenKind, tokenize_or_empty},
};
use xxhash_rust::xxh3::Xxh3;

use crate::context::Route;

/// No server rejects a comment of up to this length, so such comments do not distinguish definitions.
const SHORT_COMMENT_BYTES: usize = 255;

/// Tables whose definitions differ only in names, comments and the AUTO_INCREMENT counter.
#[derive(Debug)]
pub(super) struct DefinitionGroup {
    /// The definition of the first table.
    pub create: String,
    pub tables: Vec<Route>,
}

/// Collects definitions into groups.
#[derive(Debug, Default)]
pub(super) struct DefinitionGroups {
    pub groups: Vec<DefinitionGroup>,
    by_shape: HashMap<u64, usize>,
}

impl DefinitionGroups {
    /// Adds a table to the group of tables with an equivalent definition. `create` is the output of SHOW
    /// CREATE TABLE.
    pub(super) fn add(&mut self, route: Route, create: String) {
        let tokens = tokenize_or_empty(&create, SqlMode::default());
        let index = *self.by_shape.entry(hash_shape(&tokens)).or_insert(self.groups.len());
        if let Some(group) = self.groups.get_mut(index) {
            return group.tables.push(route);
        }
        self.add_alone(route, create);
    }

    /// Adds a table that no other table can represent, because it has rules of its own.
    pub(super) fn add_alone(&mut self, route: Route, create: String) {
        self.groups.push(DefinitionGroup { create, tables: vec![route] });
    }
}

/// Hashes a definition so that names, short comments and the AUTO_INCREMENT counter do not affect the result.
fn hash_shape(tokens: &[Token<'_>]) -> u64 {
    let mut hash = Xxh3::new();
    // Each name is replaced by a number, in the order of first use.
    let mut names = HashMap::new();

    for (at, token) in tokens.iter().enumerate() {
        let follows =
            |word: &str| tokens[..at].iter().rfind(|t| !t.is_punct('=')).is_some_and(|t| t.is_word(word));
        match token.kind {
            TokenKind::QuotedIdent if !is_setting(tokens, at) => {
                let next = names.len();
                hash.update(&names.entry(token.text).or_insert(next).to_le_bytes());
            }
            TokenKind::Number if follows("AUTO_INCREMENT") => {}
            TokenKind::Str { .. } if follows("COMMENT") && token.text.len() <= SHORT_COMMENT_BYTES => {}
            _ => hash.update(token.text.as_bytes()),
        }
        hash.update(b" ");
    }
    hash.digest()
}

/// Returns whether a quoted name is an option of MariaDB, a tablespace or a full-text parser, which a target may lack.
fn is_setting(tokens: &[Token<'_>], at: usize) -> bool {
    let previous = tokens[..at].iter().rfind(|token| !token.is_punct('='));
    tokens.get(at + 1).is_some_and(|next| next.is_punct('=') && next.start == tokens[at].end)
        || previous.is_some_and(|word| word.is_word("TABLESPACE") || word.is_word("PARSER"))
}

#[cfg(test)]
mod tests {
    use dm_schema::TableName;

    use super::*;

    #[test]
    fn equal_definitions_are_tried_once() {
        let mut groups = DefinitionGroups::default();
        for (name, column, options) in [
            ("a", "`x` varchar(5) COMMENT 'one'", "AUTO_INCREMENT=5"),
            ("b", "`y` varchar(5) COMMENT 'two'", "AUTO_INCREMENT=77"),
            ("c", "`x` varchar(6) COMMENT 'one'", "AUTO_INCREMENT=5"),
            ("d", "`x` uuid", "AUTO_INCREMENT=5"),
            ("e", "`x` uuid", "`encrypted`='yes'"),
            ("f", "`x` uuid", "`unknown`='yes'"),
        ] {
            let table = TableName::new("d", name);
            groups.add(
                Route { source: table.clone(), target: table },
                format!("CREATE TABLE `{name}` (\n  {column}\n) {options}"),
            );
        }
        let names = |group: &DefinitionGroup| {
            group.tables.iter().map(|route| route.source.table.as_str()).collect::<String>()
        };
        assert_eq!(groups.groups.iter().map(names).collect::<Vec<_>>(), ["ab", "c", "d", "e", "f"]);
    }
}
