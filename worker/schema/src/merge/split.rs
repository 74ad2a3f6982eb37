//! Splits an ALTER TABLE into single-clause statements, for servers that check every clause against the
//! original table.

use super::alter_statement::{AlterStatement, Clause, ClauseKind, without_position};
use crate::{
    alter_table::{Operation, first_clause},
    lex::{tokenize, tokenize_or_empty},
    quote::quote_identifier,
    sql_mode::SqlMode,
};

/// Splits an ALTER TABLE into a sequence of single-clause statements with the same effect. Returns an empty
/// list if the clauses are independent, or if no such sequence exists.
pub fn split_alter(sql: &str) -> Vec<String> {
    let Some(alter) = AlterStatement::parse(sql) else { return Vec::new() };
    let mut parts: Vec<Clause> =
        alter.clauses.iter().filter(|clause| clause.kind != ClauseKind::AlgorithmOrLock).cloned().collect();
    let keys: Vec<Clause> = parts.iter_mut().filter_map(extract_unique_key).collect();
    parts.extend(keys);
    if !are_interdependent(&parts) || sets_default_of_new_column(&parts) {
        return Vec::new();
    }

    parts.sort_by_key(clause_order);

    // A swap of names needs interim names, which are assigned between the drops and the other renames.
    let first = parts.iter().take_while(|clause| clause_order(clause) < ClauseOrder::InPlace).count();
    let mut interim_renames = Vec::new();
    for index in first..parts.len() {
        let (earlier, rest) = parts.split_at_mut(index);
        interim_renames.extend(rename_through_interim(
            &mut rest[0],
            earlier,
            &format!("_dm_renamed_{index}"),
        ));
    }

    let mut texts: Vec<String> = parts.into_iter().map(|clause| clause.text).collect();
    texts.splice(first..first, interim_renames);
    texts.into_iter().map(|text| alter.sql_with(&[text])).collect()
}

/// The order in which clauses must run. It differs from the order in the text, because a clause uses the old
/// name of the object that it alters, but the new names of other objects.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ClauseOrder {
    /// Table options come first, because new columns take the table's new defaults.
    Options,
    DropConstraint,
    DropKey,
    DropColumn,
    InPlace,
    Positioned,
    AddKey,
    AddConstraint,
    Last,
}

/// Returns the stage at which a clause must run.
fn clause_order(clause: &Clause) -> ClauseOrder {
    match clause.kind {
        ClauseKind::TableOption if clause.operation() == Operation::ConvertCharset => ClauseOrder::AddKey,
        ClauseKind::TableOption | ClauseKind::AlgorithmOrLock | ClauseKind::AlterColumn(_) => {
            ClauseOrder::Options
        }
        ClauseKind::DropConstraint(_) => ClauseOrder::DropConstraint,
        ClauseKind::DropKey(_) => ClauseOrder::DropKey,
        ClauseKind::DropColumn(_) => ClauseOrder::DropColumn,
        ClauseKind::ChangeColumn(..) if without_position(&clause.text) != clause.text => {
            ClauseOrder::Positioned
        }
        ClauseKind::ChangeColumn(..) | ClauseKind::RenameKey(..) => ClauseOrder::InPlace,
        ClauseKind::AddColumn(_) => ClauseOrder::Positioned,
        ClauseKind::AddKey => ClauseOrder::AddKey,
        ClauseKind::AddForeignKey | ClauseKind::AddCheck => ClauseOrder::AddConstraint,
        ClauseKind::Partitions | ClauseKind::Other => ClauseOrder::Last,
    }
}

/// Removes UNIQUE from an ADD COLUMN clause and returns it as a separate ADD UNIQUE clause.
pub(super) fn extract_unique_key(clause: &mut Clause) -> Option<Clause> {
    let ClauseKind::AddColumn(name) = &clause.kind else { return None };
    let tokens = tokenize(&clause.text, SqlMode::default()).ok()?;
    let at = tokens.iter().position(|token| token.is_word("UNIQUE"))?;
    let last = tokens.get(at + 1).filter(|next| next.is_word("KEY")).unwrap_or(&tokens[at]);
    let words = tokens[at].start..last.end;

    clause.text.replace_range(words, "");
    Some(Clause { text: format!("ADD UNIQUE ({})", quote_identifier(name)), kind: ClauseKind::AddKey })
}

fn eq_ignore_case(a: &str, b: &str) -> bool {
    a.to_lowercase() == b.to_lowercase()
}

fn mentions_identifier(clause: &Clause, name: &str) -> bool {
    let tokens = tokenize_or_empty(&clause.text, SqlMode::default());
    tokens.iter().filter_map(|token| token.identifier()).any(|word| eq_ignore_case(&word, name))
}

/// Returns whether a clause refers to an object that another clause changes, or is of a kind that cannot be
/// combined with others.
fn are_interdependent(parts: &[Clause]) -> bool {
    let elsewhere = |own: usize, name: &str| {
        parts.iter().enumerate().any(|(n, clause)| n != own && mentions_identifier(clause, name))
    };
    parts.len() > 1
        && parts.iter().enumerate().any(|(own, clause)| match &clause.kind {
            ClauseKind::AddColumn(name) | ClauseKind::DropColumn(name) | ClauseKind::AlterColumn(name) => {
                elsewhere(own, name)
            }
            ClauseKind::ChangeColumn(from, to) | ClauseKind::RenameKey(from, to) => {
                elsewhere(own, from) || elsewhere(own, to)
            }
            ClauseKind::AddKey => false,
            // This includes DROP KEY, because the statement does not list the key's columns.
            _ => true,
        })
}

/// Returns whether ALTER COLUMN applies to a column that the same statement defines. Splitting such a
/// statement would give existing rows a different value.
fn sets_default_of_new_column(parts: &[Clause]) -> bool {
    let is_new = |name: &str| {
        parts.iter().any(|clause| match &clause.kind {
            ClauseKind::AddColumn(new) | ClauseKind::ChangeColumn(_, new) => eq_ignore_case(new, name),
            _ => false,
        })
    };
    parts.iter().any(|clause| matches!(&clause.kind, ClauseKind::AlterColumn(name) if is_new(name)))
}

/// Resolves a name swap. If an earlier clause takes the name that `clause` releases, returns a rename to
/// `interim` that must run first, and rewrites `clause` to start from that name.
fn rename_through_interim(clause: &mut Clause, earlier: &[Clause], interim: &str) -> Option<String> {
    let (kind, from) = earlier.iter().find_map(|other| match (&clause.kind, &other.kind) {
        (
            ClauseKind::ChangeColumn(from, own),
            ClauseKind::ChangeColumn(_, to) | ClauseKind::AddColumn(to),
        ) if eq_ignore_case(from, to) && !eq_ignore_case(from, own) => Some(("COLUMN", from)),
        (ClauseKind::RenameKey(from, _), ClauseKind::RenameKey(_, to)) if eq_ignore_case(from, to) => {
            Some(("INDEX", from))
        }
        _ => None,
    })?;

    let name = first_clause(&clause.text)?.first_operand().map(|name| name.start..name.end)?;
    let interim = quote_identifier(interim);
    clause.text.replace_range(name, &interim);
    Some(format!("RENAME {kind} {} TO {interim}", quote_identifier(from)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clauses_are_ordered_so_that_their_names_resolve() {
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
