//! TiDB's restrictions on an ALTER TABLE with several changes.

use super::state::SqlError;
use super::statement::Statement;

const KEY_KEYWORDS: [&str; 8] =
    ["KEY", "INDEX", "UNIQUE", "PRIMARY", "FULLTEXT", "CONSTRAINT", "FOREIGN", "CHECK"];

/// The columns that one ALTER TABLE refers to.
#[derive(Default)]
struct AlteredColumns {
    changed: Vec<String>,
    /// The names that exist either before or after the statement, but not both.
    added_or_removed: Vec<String>,
    after: Vec<String>,
    in_keys: Vec<String>,
}

/// Returns TiDB's error for an ALTER TABLE that changes a column twice, or that uses a column in AFTER or in
/// an index while also adding or removing it.
pub(super) fn multi_change_error(sql: &Statement<'_>) -> Option<SqlError> {
    if !sql.is(0, "ALTER TABLE") {
        return None;
    }
    let (mut columns, mut at) = (AlteredColumns::default(), if sql.is(3, ".") { 5 } else { 3 });
    while at < sql.token_count() {
        let end = sql.item_end(at);
        columns.record_clause(sql, at, end);
        at = end + 1;
    }
    columns.changed.sort();
    if let Some(twice) = columns.changed.windows(2).find(|pair| pair[0] == pair[1]) {
        return Some((8200, format!("Unsupported operate same column '{}'", twice[0])));
    }
    let missing =
        |names: &[String]| names.iter().find(|name| columns.added_or_removed.contains(name)).cloned();
    let after = missing(&columns.after).map(|name| (1054, format!("Unknown column '{name}'")));
    after.or_else(|| missing(&columns.in_keys).map(|name| (1072, format!("column does not exist: {name}"))))
}

impl AlteredColumns {
    /// Records the columns of the ALTER TABLE clause in the tokens `at..end`.
    fn record_clause(&mut self, sql: &Statement<'_>, at: usize, end: usize) {
        if sql.is_any(at + 1, &KEY_KEYWORDS) {
            self.in_keys.extend((at..end).skip_while(|at| !sql.is(*at, "(")).map(|at| sql.name(at)));
            return;
        }
        let name = at + 1 + usize::from(sql.is(at + 1, "COLUMN"));
        let (mut names, mut stays) = match sql.name(at).as_str() {
            "add" | "drop" => (vec![sql.name(name)], false),
            "modify" | "alter" => (vec![sql.name(name)], true),
            "change" => (vec![sql.name(name), sql.name(name + 1)], false),
            "rename" if sql.is(at + 1, "COLUMN") => (vec![sql.name(name), sql.name(name + 2)], false),
            _ => return,
        };
        if names.first() == names.get(1) {
            names.pop();
            stays = true;
        }
        self.added_or_removed.extend(names.iter().filter(|_| !stays).cloned());
        self.changed.extend(names);
        self.after.extend(sql.is(end - 2, "AFTER").then(|| sql.name(end - 1)));
    }
}
