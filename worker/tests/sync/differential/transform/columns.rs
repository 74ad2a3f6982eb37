//! The test's own statement of which type and collation a column gets, and the clause that gives it these.
use anyhow::{Context as _, Result};

use crate::differential::snapshot::quote;

/// The collation for a source collation that has no counterpart in utf8mb4.
const DEFAULT_COLLATION: &str = "utf8mb4_general_ci";

/// Returns the collation of converted text. `named` is the collation in the rule.
pub(super) fn converted_collation(source: &str, named: Option<&str>) -> String {
    let is_binary = |collation: &str| collation.ends_with("_bin");
    if source == "binary" {
        return source.to_owned();
    }
    // A named collation never makes the values of a binary collation equal.
    if let Some(named) = named
        && (is_binary(named) || !is_binary(source))
    {
        return named.to_owned();
    }
    match source.split_once('_') {
        Some(("utf8mb4" | "utf8mb3" | "ucs2" | "utf16" | "utf32", rules)) => format!("utf8mb4_{rules}"),
        Some((_, "german2_ci")) => "utf8mb4_german2_ci".to_owned(),
        _ if is_binary(source) || source.ends_with("_cs") => "utf8mb4_bin".to_owned(),
        _ => DEFAULT_COLLATION.to_owned(),
    }
}

/// Returns whether the type `outer` holds every value of the type `inner`. Both are written as the catalog prints them.
pub(super) fn holds_all_values(outer: &str, inner: &str) -> bool {
    match (Capacity::of(outer), Capacity::of(inner)) {
        (Some(outer), Some(inner)) => {
            outer.family == inner.family
                && outer.limits.iter().zip(inner.limits).all(|(outer, inner)| *outer >= inner)
        }
        _ => outer == inner,
    }
}

/// Returns whether two types are of one family, such as the integers.
pub(super) fn have_same_family(one: &str, other: &str) -> bool {
    Capacity::of(one).zip(Capacity::of(other)).is_some_and(|(one, other)| one.family == other.family)
}

/// The limits of a type. They can be compared with those of the same family.
struct Capacity<'a> {
    family: &'a str,
    limits: [u32; 2],
}

impl<'a> Capacity<'a> {
    fn of(column_type: &'a str) -> Option<Self> {
        let mut words = column_type.split(['(', ',', ')', ' ']);
        let name = words.next()?;
        let mut numbers = words.filter_map(|word| word.parse::<u32>().ok());
        let first = numbers.next().unwrap_or(0);
        let second = numbers.next().unwrap_or(0);

        // An integer type is limited by the bits of its negative and of its positive values.
        let integer = |bits: u32| {
            let limits = if column_type.contains("unsigned") { [0, bits] } else { [bits - 1, bits - 1] };
            Self { family: "integer", limits }
        };
        Some(match name {
            "tinyint" => integer(8),
            "smallint" => integer(16),
            "mediumint" => integer(24),
            "int" => integer(32),
            "bigint" => integer(64),
            "decimal" => Self { family: name, limits: [first - second, second] },
            "datetime" | "time" => Self { family: name, limits: [first, 0] },
            // The second limit is whether the type keeps trailing spaces.
            "char" => Self { family: "text", limits: [first, 0] },
            "varchar" => Self { family: "text", limits: [first, 1] },
            "tinytext" => Self { family: "text", limits: [0xff, 1] },
            "text" => Self { family: "text", limits: [0xffff, 1] },
            "mediumtext" => Self { family: "text", limits: [0xff_ffff, 1] },
            "longtext" => Self { family: "text", limits: [u32::MAX, 1] },
            "uuid" => Self { family: "text", limits: [36, 0] },
            "inet6" => Self { family: "text", limits: [39, 0] },
            _ => return None,
        })
    }
}

/// A column as SHOW CREATE TABLE prints it.
pub(super) struct PrintedColumn {
    name: String,
    pub column_type: String,
    /// The clauses CHARACTER SET and COLLATE.
    charset: String,
    attributes: String,
}

impl PrintedColumn {
    pub(super) fn find(create: &str, column: &str) -> Result<Self> {
        let name = quote(column);
        let start = format!("  {name} ");
        let line = create.lines().find_map(|line| line.strip_prefix(&start));
        let line = line.with_context(|| format!("no column {name} in {create}"))?.trim_end_matches(',');

        let (column_type, mut attributes) = line.split_at(type_length(line));
        let mut column_type = column_type.to_owned();
        for suffix in [" unsigned", " zerofill", " /*M!100301 COMPRESSED*/", " /*!100301 COMPRESSED*/"] {
            if let Some(rest) = attributes.strip_prefix(suffix) {
                column_type.push_str(suffix);
                attributes = rest;
            }
        }

        let mut charset = String::new();
        for keyword in [" CHARACTER SET ", " COLLATE "] {
            if let Some(rest) = attributes.strip_prefix(keyword) {
                let (value, rest) = rest.split_at(rest.find(' ').unwrap_or(rest.len()));
                charset.push_str(&format!("{keyword}{value}"));
                attributes = rest;
            }
        }
        Ok(Self { name, column_type, charset, attributes: attributes.to_owned() })
    }

    pub(super) fn set_utf8mb4_collation(&mut self, collation: &str) {
        self.charset = format!(" CHARACTER SET utf8mb4 COLLATE {collation}");
    }

    pub(super) fn set_charset(&mut self, charset: &str) {
        self.charset = format!(" CHARACTER SET {charset}");
    }

    pub(super) fn to_modify_clause(&self) -> String {
        format!("MODIFY {} {}{}{}", self.name, self.column_type, self.charset, self.attributes)
    }
}

/// Returns the length of the type at the start of a column's definition. ENUM members can contain spaces.
fn type_length(definition: &str) -> usize {
    let mut is_quoted = false;
    for (position, character) in definition.char_indices() {
        if character == '\'' {
            is_quoted = !is_quoted;
        } else if character == ' ' && !is_quoted {
            return position;
        }
    }
    definition.len()
}
