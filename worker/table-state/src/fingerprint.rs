//! A compact record of a target table's definition, which shows whether anybody has changed the table since.
//!
//! The *shape* is the same on every server version: columns, indexes, foreign keys and the options that matter most.
//! The *details* cover the remaining text, such as defaults, comments and expressions. Versions spell those differently,
//! so they are compared only within one version.
use dm_schema::{
    Column, Key, SqlMode, TableModel, TypeKind,
    lex::{Cursor, tokenize_or_empty},
    quote_identifier,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Table options that a [`TableModel`] lacks.
const STORAGE_OPTIONS: [&str; 7] =
    ["PARTITION", "AUTO_RANDOM", "SHARD_ROW_ID_BITS", "ENCRYPTION", "ENCRYPTED", "COMPRESSED", "TABLESPACE"];
/// The hexadecimal digits that identify one part of the shape.
const PART_DIGITS: usize = 4;

/// The hashes of one table definition. The target stores them as JSON, so neither the field names nor the hashed texts
/// may change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefinitionFingerprint {
    shape: u64,
    /// A short hash of each part of the shape. It only serves to name the part that has changed.
    parts: String,
    details: u64,
    version: String,
}

/// A definition that the target has just printed.
#[derive(Debug, Clone)]
pub struct PrintedDefinition {
    pub fingerprint: DefinitionFingerprint,
    /// For each part of the shape, the description of the change to report if an earlier fingerprint lacks that part.
    changes: Vec<String>,
}

impl PrintedDefinition {
    /// `model` must have explicit collations. Without a model, only the details are compared.
    pub fn new(create: &str, model: Option<&TableModel>, version: &str) -> Self {
        let parts = model.map(|model| shape_parts(model, create)).unwrap_or_default();
        let hashes = Vec::from_iter(parts.iter().map(|part| xxh3_64(part.text.as_bytes())));
        let changes = parts.into_iter().map(|part| part.change).collect();

        let fingerprint = DefinitionFingerprint {
            shape: hashes.iter().copied().fold(0, u64::wrapping_add),
            parts: hashes.iter().map(|hash| format!("{:0PART_DIGITS$x}", hash & 0xffff)).collect(),
            details: hash_details(create),
            version: version.to_owned(),
        };
        Self { fingerprint, changes }
    }

    /// Describes how the definition differs from an `earlier` one of the same table, if it does.
    pub fn change_since(&self, earlier: &DefinitionFingerprint) -> Option<String> {
        let own = &self.fingerprint;
        if own.shape == earlier.shape {
            let is_changed = own.version == earlier.version && own.details != earlier.details;
            if !is_changed {
                return None;
            }
            return Some("the target has its own default, comment, expression or option".to_owned());
        }

        let is_known = |part: &[u8]| earlier.parts.as_bytes().chunks(PART_DIGITS).any(|known| known == part);
        let first_new_part = own.parts.as_bytes().chunks(PART_DIGITS).position(|part| !is_known(part));
        match first_new_part.and_then(|index| self.changes.get(index)) {
            Some(change) => Some(change.clone()),
            None => Some("an index or a foreign key has been removed on the target".to_owned()),
        }
    }
}

/// One column, index, foreign key or option of a table's shape.
struct ShapePart {
    /// The text that is hashed.
    text: String,
    /// The description of the change, for the case that an earlier fingerprint lacks this part.
    change: String,
}

fn shape_parts(model: &TableModel, create: &str) -> Vec<ShapePart> {
    let mut parts = Vec::new();
    let mut add = |text: String, change: String| parts.push(ShapePart { text, change });

    for column in &model.columns {
        let change =
            format!("the target has its own definition of column {}", quote_identifier(&column.name));
        add(column_text(column), change);
    }
    for key in &model.keys {
        add(key_text(key), format!("only the target has index {}", quote_identifier(&key.name)));
    }
    // DDL on another table can rename a key's parent, and RENAME TABLE renames the key itself, so neither name is
    // hashed.
    for key in &model.foreign_keys {
        let text = format!("foreign key {} {}", key.columns.join(","), key.cascades);
        add(text, "the target has a foreign key of its own".to_owned());
    }
    for option in storage_options(create) {
        add(option.to_owned(), format!("only the target has {option}"));
    }

    let names = Vec::from_iter(model.columns.iter().map(|column| column.name.as_str())).join(",");
    let collation = model.collation.clone().unwrap_or_default();
    let engine = model.engine.clone().unwrap_or_default();
    add(format!("columns {names}"), "a column has been moved or removed on the target".to_owned());
    add(format!("collation {collation}"), "the target has its own default collation".to_owned());
    add(format!("engine {engine}"), "the target has its own storage engine".to_owned());
    parts
}

fn column_text(column: &Column) -> String {
    let ty = &column.ty;
    // MySQL 8.0.19 stopped printing display widths, so the shape omits them.
    let length = if ty.kind.is_integer() || ty.kind == TypeKind::Year { None } else { ty.length };
    let flags = [ty.unsigned, column.nullable, column.invisible, column.auto_increment, column.on_update_now];
    format!(
        "column {} {:?} {} {} {} {} {:?} {flags:?}",
        column.name,
        ty.kind,
        length.unwrap_or(0),
        ty.decimals.unwrap_or(0),
        ty.labels.len(),
        column.collation.as_deref().unwrap_or_default(),
        column.generated
    )
}

fn key_text(key: &Key) -> String {
    // MySQL 5.7 prints a prefix for some SPATIAL indexes, so the shape ignores the prefixes of special indexes.
    let prefix = |length: Option<u32>| if key.special { 0 } else { length.unwrap_or(0) };
    let parts = key
        .parts
        .iter()
        .map(|part| format!("{}({})", part.column.as_deref().unwrap_or_default(), prefix(part.prefix)));
    format!("key {} {} {} {}", key.name, key.unique, key.special, Vec::from_iter(parts).join(","))
}

/// Hashes a definition's text without the parts that change although nobody has altered the table. The order of its
/// lines does not count, because a server sorts the indexes again whenever it rebuilds a table.
fn hash_details(create: &str) -> u64 {
    let tokens = tokenize_or_empty(create, SqlMode::default());
    let body = tokens.iter().position(|token| token.is_punct('(')).unwrap_or(0);
    let mut cursor = Cursor::new(&tokens[body..]);

    let mut lines = vec![String::new()];
    while !cursor.at_end() {
        // The shape has the collations, which a server prints or omits depending on the table's history, so they are
        // skipped here. So are constraint names, the AUTO_INCREMENT counter and the parents of foreign keys.
        if cursor.eat_words(&["CHARACTER", "SET"])
            || cursor.eat_any_word(&["CHARSET", "COLLATE", "CONSTRAINT"])
        {
            cursor.eat_punct('=');
            cursor.take();
        } else if cursor.eat_word("AUTO_INCREMENT") {
            if cursor.eat_punct('=') {
                cursor.take();
            }
        } else if cursor.eat_word("REFERENCES") {
            while cursor.take().is_some_and(|token| !token.is_punct(')')) {}
        } else if let Some(token) = cursor.take() {
            let starts_line = create[..token.start].trim_end_matches(' ').ends_with('\n');
            if starts_line {
                lines.push(String::new());
            }
            if !token.is_punct(',')
                && let Some(line) = lines.last_mut()
            {
                line.push_str(&create[token.start..token.end]);
                line.push(' ');
            }
        }
    }

    lines.iter().map(|line| xxh3_64(line.as_bytes())).fold(0, u64::wrapping_add)
}

/// Returns the options of a statement that decide how a table is stored, and that a rebuild must not remove.
pub fn storage_options(sql: &str) -> Vec<&'static str> {
    // TiDB prints its own options in comments, and MariaDB quotes those of an engine.
    let sql = sql.replace("`ENCRYPTED`", "ENCRYPTED");
    let tokens = tokenize_or_empty(&sql, SqlMode::default());

    let is_tidb_option = |option: &str| sql.contains("/*T!") && sql.contains(option);
    STORAGE_OPTIONS
        .into_iter()
        .filter(|option| is_tidb_option(option) || tokens.iter().any(|token| token.is_word(option)))
        .collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_schema::TableDefaults;

    use super::*;

    const CREATE: &str = "CREATE TABLE `t` (\n  `id` int(11) NOT NULL AUTO_INCREMENT,\n  `s` varchar(9) DEFAULT 'a',\n  \
        PRIMARY KEY (`id`),\n  KEY `s` (`s`),\n  CONSTRAINT `t_ibfk_1` FOREIGN KEY (`id`) REFERENCES `p` (`id`)\n) \
        ENGINE=InnoDB AUTO_INCREMENT=5 DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin";

    fn printed(create: &str, version: &str) -> PrintedDefinition {
        let model =
            TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap();
        PrintedDefinition::new(create, Some(&model), version)
    }

    fn change(from: &str, to: &str, version: &str) -> Option<String> {
        assert!(CREATE.contains(from));
        printed(&CREATE.replace(from, to), version).change_since(&printed(CREATE, "5.7").fingerprint)
    }

    #[test]
    fn counters_names_of_other_tables_and_spellings_are_no_change() {
        for (from, to, version) in [
            (" AUTO_INCREMENT=5", "", "5.7"),
            ("`p` (`id`)", "`other`.`q` (`key`)", "5.7"),
            ("`t", "`renamed", "5.7"),
            ("varchar(9)", "varchar(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin", "5.7"),
            ("int(11)", "int", "8.0"),
            ("DEFAULT 'a'", "DEFAULT _utf8mb4'a'", "8.0"),
        ] {
            assert_eq!(change(from, to, version), None, "{to}");
        }
    }

    #[test]
    fn every_other_difference_is_named() {
        for (from, to, version, expected) in [
            ("  KEY `s`", "  FULLTEXT KEY `f` (`s`),\n  KEY `s`", "8.0", "index `f`"),
            ("  KEY `s` (`s`),\n", "", "8.0", "removed"),
            ("varchar(9)", "varchar(90)", "8.0", "column `s`"),
            ("InnoDB", "InnoDB ROW_FORMAT=COMPRESSED", "8.0", "COMPRESSED"),
            ("'a'", "'b'", "5.7", "default"),
            ("InnoDB", "InnoDB COMMENT='mine'", "5.7", "comment"),
        ] {
            assert!(change(from, to, version).is_some_and(|change| change.contains(expected)), "{to}");
        }
    }

    /// Another value would mark every table of a running task as changed by the user.
    #[test]
    fn the_stored_form_is_stable() {
        let stored = serde_json::to_string(&printed(CREATE, "5.7").fingerprint).unwrap();
        assert_eq!(
            stored,
            r#"{"shape":10123764257210817358,"parts":"2e73811c1abb649fdff1f1d2ab702f32","details":10429305868252837792,"version":"5.7"}"#
        );
    }
}
