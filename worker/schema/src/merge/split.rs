//! An ALTER TABLE as single changes, for servers that check each change against the table as it was before the statement.

use super::parts::{Alter, Change, Part, without_place};
use crate::lex::{Cursor, tokenize};
use crate::quote::quote_identifier;
use crate::sql_mode::SqlMode;

/// Statements that do one after the other what this one does at once; none where its changes have nothing to do with each other.
pub fn split_alter(sql: &str) -> Vec<String> {
    let Some(alter) = Alter::parse(sql) else { return Vec::new() };
    let mut parts: Vec<Part> =
        alter.parts.iter().filter(|part| part.change != Change::How).cloned().collect();
    let keys: Vec<Part> = parts.iter_mut().filter_map(take_key).collect();
    parts.extend(keys);
    if !are_entangled(&parts) || sets_default_of_new_column(&parts) {
        return Vec::new();
    }
    parts.sort_by_key(turn);
    let first = parts.iter().take_while(|part| turn(part) < Turn::InPlace).count();
    let mut aside = Vec::new();
    for index in first..parts.len() {
        let (earlier, rest) = parts.split_at_mut(index);
        aside.extend(
            rest.first_mut().and_then(|part| make_way(part, earlier, &format!("_dm_renamed_{index}"))),
        );
    }
    let mut texts: Vec<String> = parts.into_iter().map(|part| part.text).collect();
    texts.splice(first..first, aside);
    texts.into_iter().map(|text| alter.statement(&[text])).collect()
}

/// What a change drops or alters has its name from before the statement, what it refers to the one from after it: so the order in the
/// text is not that of execution.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    /// New columns take the table's new defaults.
    Options,
    DropConstraint,
    DropKey,
    DropColumn,
    InPlace,
    Placed,
    AddKey,
    AddConstraint,
    Last,
}

fn turn(part: &Part) -> Turn {
    match part.change {
        Change::Option if part.text.to_ascii_uppercase().starts_with("CONVERT") => Turn::AddKey,
        Change::Option | Change::How | Change::Default(_) => Turn::Options,
        Change::DropConstraint(_) => Turn::DropConstraint,
        Change::DropKey(_) => Turn::DropKey,
        Change::DropColumn(_) => Turn::DropColumn,
        Change::Column(..) if without_place(&part.text) != part.text => Turn::Placed,
        Change::Column(..) | Change::RenameKey(..) => Turn::InPlace,
        Change::AddColumn(_) => Turn::Placed,
        Change::AddKey => Turn::AddKey,
        Change::AddForeign | Change::Check => Turn::AddConstraint,
        Change::Partitions | Change::Other => Turn::Last,
    }
}

/// Takes UNIQUE out of a new column's definition, and gives it as a change of its own.
fn take_key(part: &mut Part) -> Option<Part> {
    let Change::AddColumn(name) = &part.change else { return None };
    let tokens = tokenize(&part.text, SqlMode::default()).ok()?;
    let at = tokens.iter().position(|token| token.is_word("UNIQUE"))?;
    let words =
        tokens[at].start..tokens.get(at + 1).filter(|next| next.is_word("KEY")).unwrap_or(&tokens[at]).end;
    part.text.replace_range(words, "");
    Some(Part { text: format!("ADD UNIQUE ({})", quote_identifier(name)), change: Change::AddKey })
}

fn same(a: &str, b: &str) -> bool {
    a.to_lowercase() == b.to_lowercase()
}

fn mentions(part: &Part, name: &str) -> bool {
    let tokens = tokenize(&part.text, SqlMode::default()).unwrap_or_default();
    tokens.iter().filter_map(|token| token.identifier()).any(|word| same(&word, name))
}

/// One change names what another one changes, or is of a kind that can't stand beside others.
fn are_entangled(parts: &[Part]) -> bool {
    let elsewhere =
        |own: usize, name: &str| parts.iter().enumerate().any(|(n, part)| n != own && mentions(part, name));
    parts.len() > 1
        && parts.iter().enumerate().any(|(own, part)| match &part.change {
            Change::AddColumn(name) | Change::DropColumn(name) | Change::Default(name) => {
                elsewhere(own, name)
            }
            Change::Column(from, to) | Change::RenameKey(from, to) => {
                elsewhere(own, from) || elsewhere(own, to)
            }
            Change::AddKey => false,
            // Also DROP KEY: which columns the key has is not in the text.
            _ => true,
        })
}

/// Rows that are there would get another value in two steps than in one.
fn sets_default_of_new_column(parts: &[Part]) -> bool {
    let is_new = |name: &str| {
        parts.iter().any(
            |part| matches!(&part.change, Change::AddColumn(new) | Change::Column(_, new) if same(new, name)),
        )
    };
    parts.iter().any(|part| matches!(&part.change, Change::Default(name) if is_new(name)))
}

/// Where an earlier change takes the name that this one gives up: the change that frees the name first. The part then starts from `interim`.
fn make_way(part: &mut Part, earlier: &[Part], interim: &str) -> Option<String> {
    let (kind, from) = earlier.iter().find_map(|other| match (&part.change, &other.change) {
        (Change::Column(from, own), Change::Column(_, to) | Change::AddColumn(to))
            if same(from, to) && !same(from, own) =>
        {
            Some(("COLUMN", from))
        }
        (Change::RenameKey(from, _), Change::RenameKey(_, to)) if same(from, to) => Some(("INDEX", from)),
        _ => None,
    })?;
    let tokens = tokenize(&part.text, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);
    c.take();
    c.eat_any_word(&["COLUMN", "INDEX", "KEY"]);
    c.eat_words(&["IF", "EXISTS"]);
    let name = c.peek().map(|name| name.start..name.end)?;
    let interim = quote_identifier(interim);
    part.text.replace_range(name, &interim);
    Some(format!("RENAME {kind} {} TO {interim}", quote_identifier(from)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_come_in_an_order_in_which_each_finds_its_names() {
        for (changes, expected) in [
            ("ADD a INT, ADD b INT, ADD KEY (c), DROP d, ALGORITHM=DEFAULT", ""),
            ("ADD a INT, ALTER a SET DEFAULT 1", ""),
            ("ADD KEY (a), ADD a INT, LOCK=DEFAULT", "ADD a INT; ADD KEY (a)"),
            ("ADD a INT UNIQUE KEY FIRST", "ADD a INT  FIRST; ADD UNIQUE (`a`)"),
            ("ADD (b INT), ADD c INT AFTER b", "ADD b INT; ADD c INT AFTER b"),
            ("ADD a TEXT, DROP a, DROP KEY k", "DROP KEY k; DROP a; ADD a TEXT"),
            ("ADD c INT AFTER z, CHANGE b z INT", "CHANGE b z INT; ADD c INT AFTER z"),
            ("RENAME TO u, ADD a TEXT, CHARSET latin1", "CHARSET latin1; ADD a TEXT; RENAME TO u"),
            (
                "CHANGE a b INT, CHANGE b a INT",
                "RENAME COLUMN `b` TO `_dm_renamed_1`; CHANGE a b INT; CHANGE `_dm_renamed_1` a INT",
            ),
        ] {
            let parts = split_alter(&format!("ALTER TABLE t {changes}")).join("; ");
            assert_eq!(parts.replace("ALTER TABLE t ", ""), expected, "{changes}");
        }
    }
}
