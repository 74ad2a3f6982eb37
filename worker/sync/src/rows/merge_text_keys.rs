//! A test model of a server that compares string keys by collation and executes the generated statements.
use dm_schema::collation::{CharEncoding, Fold};

/// The key values. Depending on the collation, the values on one line, or their prefixes, can be equal.
pub(super) const TEXTS: [&str; 22] = [
    "", " ", "  ", //
    "a", "A", "á", "a ", "Á ", //
    "ss", "ß", "SS", "sS ", //
    "ssa", "ßa", "ßA", "sß", //
    "s", "s ", //
    "a b", "ab", "áB", "abc",
];

/// A row: id (the key), u (a unique key, or NULL), v.
pub(super) type Row = (&'static str, Option<&'static str>, i64);

/// The rules by which a server compares keys.
#[derive(Debug, Clone, Copy)]
pub(super) struct Collation {
    pub name: &'static str,
    /// Whether case, accents and all other differences in [`TEXTS`] are significant.
    exact: bool,
    /// Whether trailing spaces are ignored.
    pads: bool,
}

const UNICODE: Collation = Collation { name: "utf8mb4_unicode_ci", exact: false, pads: true };
const UCA_0900: Collation = Collation { name: "utf8mb4_0900_ai_ci", exact: false, pads: false };
const UCA_0900_CS: Collation = Collation { name: "utf8mb4_0900_as_cs", exact: true, pads: false };
const GENERAL: Collation = Collation { name: "utf8mb4_general_ci", exact: false, pads: true };
const BINARY: Collation = Collation { name: "utf8mb4_bin", exact: true, pads: true };

impl Collation {
    /// Returns a value that is equal exactly for strings whose first `prefix` characters are equal in this
    /// collation. Words are folded separately, because folding ignores spaces.
    fn comparison_key(self, text: &str, prefix: usize) -> Vec<Vec<u8>> {
        let first: String = text.chars().take(prefix).collect();
        let text = if self.pads { first.trim_end_matches(' ') } else { first.as_str() };
        let word = |word: &str| {
            if self.exact {
                return word.as_bytes().to_vec();
            }
            let mut kept = Vec::new();
            Fold::for_collation(self.name).unwrap().push_folded(
                CharEncoding::Utf8,
                word.as_bytes(),
                &mut kept,
            );
            kept
        };
        text.split(' ').map(word).collect()
    }
}

/// The collations of a table's two keys, and the prefix length of the key on `u`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Keys {
    pub id: Collation,
    pub u: Collation,
    pub prefix: usize,
}

/// A prefix length that covers every value.
pub(super) const NO_PREFIX: usize = 99;
pub(super) const KEYS: [Keys; 5] = [
    Keys { id: UNICODE, u: UNICODE, prefix: 2 },
    Keys { id: UCA_0900, u: UCA_0900_CS, prefix: 1 },
    Keys { id: UCA_0900_CS, u: UCA_0900, prefix: NO_PREFIX },
    Keys { id: GENERAL, u: BINARY, prefix: 2 },
    Keys { id: BINARY, u: GENERAL, prefix: NO_PREFIX },
];

impl Keys {
    pub(super) fn same_id(&self, a: &str, b: &str) -> bool {
        self.id.comparison_key(a, NO_PREFIX) == self.id.comparison_key(b, NO_PREFIX)
    }

    fn same_u(&self, a: Option<&str>, b: Option<&str>) -> bool {
        a.zip(b).is_some_and(|(a, b)| {
            self.u.comparison_key(a, self.prefix) == self.u.comparison_key(b, self.prefix)
        })
    }

    /// Inserts a row, or fails on a duplicate key.
    pub(super) fn insert(&self, rows: &mut Vec<Row>, row: Row) -> Result<(), String> {
        if let Some(other) = rows.iter().find(|r| self.same_id(r.0, row.0) || self.same_u(r.1, row.1)) {
            return Err(format!("{row:?} duplicates {other:?}"));
        }
        rows.push(row);
        Ok(())
    }
}

/// Returns the value of a string literal, or `None` for NULL.
fn parse_literal(literal: &str) -> Option<&'static str> {
    let (_, rest) = literal.split_once('\'')?;
    let (inner, _) = rest.split_once('\'').unwrap();
    Some(TEXTS.into_iter().find(|t| *t == inner).unwrap_or_else(|| panic!("{literal}")))
}

/// Executes a generated statement on in-memory tables, and returns the number of affected rows.
pub(super) fn execute(target: &mut [Vec<Row>], sql: &str) -> Result<usize, String> {
    let number = sql.split_once("`d`.`t").unwrap().1.chars().next().unwrap();
    let number = number.to_digit(10).unwrap() as usize;
    let (keys, rows) = (&KEYS[number], &mut target[number]);
    let failed = |reason: String| format!("{reason}: {sql}");
    if let Some(values) = sql.split(") VALUES ").nth(1).filter(|_| sql.starts_with("INSERT")) {
        let tuples: Vec<Vec<&str>> =
            values.trim_matches(['(', ')']).split("),(").map(|t| t.split(',').collect()).collect();
        for t in &tuples {
            let row = (parse_literal(t[0]).unwrap(), parse_literal(t[1]), t[2].parse().unwrap());
            keys.insert(rows, row).map_err(failed)?;
        }
        return Ok(tuples.len());
    }
    let (head, condition) = sql.split_once(" WHERE ").unwrap();
    // A column is compared by its collation, unless both sides are cast to BINARY.
    let meets = |row: &Row, condition: &str| {
        let inner = condition.strip_prefix('(').and_then(|c| c.strip_suffix(')')).unwrap_or(condition);
        inner.split(" AND ").all(|c| match c.split_once('=').unwrap_or((c, "")) {
            ("`id`", v) => keys.same_id(row.0, parse_literal(v).unwrap()),
            ("CAST(`id` AS BINARY)", v) => row.0 == parse_literal(v).unwrap(),
            ("CAST(`u` AS BINARY)", v) => row.1 == parse_literal(v),
            ("`u` IS NULL", _) => row.1.is_none(),
            ("`v`", v) => v.parse() == Ok(row.2),
            other => panic!("{other:?}"),
        })
    };
    let any = |row: &Row| condition.split(" OR ").any(|c| meets(row, c));
    let found: Vec<Row> = rows.iter().copied().filter(any).collect();
    if sql.starts_with("DELETE") {
        rows.retain(|row| !any(row));
        return Ok(found.len());
    }
    let sets = head.split_once(" SET ").unwrap().1;
    for row in &found {
        rows.retain(|r| r != row);
        let mut new = *row;
        for set in sets.split(",`") {
            let (name, value) = set.split_once('=').unwrap();
            let value = match value.strip_prefix("CASE WHEN ") {
                Some(case) => {
                    let mut whens = case
                        .trim_end_matches(" END")
                        .split(" WHEN ")
                        .map(|when| when.split_once(" THEN ").unwrap());
                    whens.find(|(when, _)| meets(row, when)).unwrap().1
                }
                None => value,
            };
            match name.trim_matches('`') {
                "id" => new.0 = parse_literal(value).unwrap(),
                "u" => new.1 = parse_literal(value),
                _ => new.2 = value.parse().unwrap(),
            }
        }
        keys.insert(rows, new).map_err(failed)?;
    }
    Ok(found.len())
}

#[test]
fn the_model_compares_keys_like_a_server() {
    let same =
        |c: Collation, a: &str, b: &str, prefix| c.comparison_key(a, prefix) == c.comparison_key(b, prefix);
    for (collation, a, b, equal) in [
        (UNICODE, "ß", "SS", true),
        (UNICODE, "a", "Á ", true),
        (UCA_0900, "a", "a ", false),
        (UCA_0900, "ß", "sS", true),
        (UCA_0900_CS, "ß", "ss", false),
        (GENERAL, "ß", "s ", true),
        (GENERAL, "ß", "ss", false),
        (BINARY, "a", "a ", true),
        (BINARY, "a", "A", false),
        (UNICODE, "a b", "ab", false),
    ] {
        assert_eq!(same(collation, a, b, NO_PREFIX), equal, "{collation:?} {a:?} {b:?}");
    }
    assert!(same(UNICODE, "ßab", "ssab", NO_PREFIX) && !same(UNICODE, "ßab", "ssab", 2));
    assert!(same(UNICODE, "ssa", "ssb", 2) && !same(UNICODE, "ssa", "ssb", NO_PREFIX));
}
