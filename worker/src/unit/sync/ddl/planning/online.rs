//! Online schema changes of gh-ost and pt-online-schema-change: what the tools' statements mean for the changed table.
//!
//! A tool makes a shadow table, alters it, copies the rows and swaps the names. Here the shadow never exists at the target:
//! its ALTERs are remembered in the checkpoint and run on the changed table at the swap. Only a swap of that very form, of
//! a shadow whose making was seen, counts; every other rename of such tables stops the task.
use dm_proto::error::Code;
use dm_schema::{
    Dialect, SqlMode, TableName,
    ddl::{DdlKind, DdlStatement, parse},
};
use dm_target::{DdlStep, TxnId};

use super::{catalog_changes::Effects, event_filter::skipped};
use crate::{
    failure::Failure,
    rules::{Online, Rules},
    unit::{
        load::translate,
        sync::{
            ddl::plan::{objects, step},
            tables::{
                catalog::Catalog,
                comparison::same_columns,
                stored::{StoredChange, StoredTable},
            },
        },
    },
};

/// What is done with one statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Handling {
    /// As with every table's.
    Ordinary,
    /// It concerns nothing that the target has.
    Nothing,
    /// A shadow is made.
    Begin,
    /// A change that the swap brings to the table.
    Remember,
    /// The shadow is gone, or it can't be followed any more.
    Forget,
    /// The first half of a swap: the changed table becomes what nobody needs.
    PutAside,
    /// The second: the shadow becomes this table.
    CutOver(TableName),
    /// It can't be told what it means. Why, and what to do.
    Refuse(String, String),
}

/// Judges the statements of one event, in order.
pub fn handlings(
    parts: &[DdlStatement],
    rules: &Rules,
    open: &[StoredChange],
) -> Result<Vec<Handling>, Failure> {
    if let Some(real) = swapped(parts, rules)? {
        return Ok(vec![Handling::PutAside, Handling::CutOver(real)]);
    }
    parts.iter().map(|part| single(part, rules, open)).collect()
}

/// `RENAME TABLE t TO trash, shadow TO t`, and nothing else.
fn swapped(parts: &[DdlStatement], rules: &Rules) -> Result<Option<TableName>, Failure> {
    let [aside, into] = parts else { return Ok(None) };
    if [aside, into].iter().any(|p| p.kind != DdlKind::RenameTable) {
        return Ok(None);
    }
    let ([real, trash], [shadow, to]) = (aside.tables.as_slice(), into.tables.as_slice()) else {
        return Ok(None);
    };
    let swap = real == to
        && rules.online(trash) == Online::Trash
        && rules.online(shadow) == Online::Shadow(real.clone())
        && rules.target_of(real)?.is_some();
    Ok(swap.then(|| real.clone()))
}

fn single(part: &DdlStatement, rules: &Rules, open: &[StoredChange]) -> Result<Handling, Failure> {
    let Some(subject) = part.subject().filter(|s| !s.is_schema()) else { return Ok(Handling::Ordinary) };
    let role = rules.online(subject);
    let Some(new) = &part.new_name else {
        return Ok(match role {
            Online::No => match open.iter().find(|c| c.real() == *subject) {
                Some(change) if part.kind == DdlKind::DropTable => dropped(subject, change),
                _ => Handling::Ordinary,
            },
            Online::Trash => Handling::Nothing,
            Online::Shadow(_) => of_shadow(part),
        });
    };
    let into = rules.online(&new.name);
    let unknown_here = |name: &TableName| rules.target_of(name).map(|target| target.is_none());
    Ok(match (&role, &into) {
        (Online::No, Online::No) => Handling::Ordinary,
        (Online::Trash, Online::Trash) => Handling::Nothing,
        (Online::Shadow(_), Online::Trash) => Handling::Forget,
        // Not migrated before, and not migrated after.
        (Online::No, Online::Trash) if unknown_here(subject)? => Handling::Nothing,
        (Online::Trash, Online::No) if unknown_here(&new.name)? => Handling::Nothing,
        (Online::Shadow(_), Online::No) if unknown_here(&new.name)? => Handling::Forget,
        _ => renamed(subject, &new.name, open),
    })
}

fn of_shadow(part: &DdlStatement) -> Handling {
    match part.kind {
        // Whether it was there before is not known: the swap compares definitions.
        DdlKind::CreateTable | DdlKind::CreateTableLike if part.if_not_exists => Handling::Nothing,
        DdlKind::CreateTable | DdlKind::CreateTableLike => Handling::Begin,
        DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex => Handling::Remember,
        DdlKind::TruncateTable => Handling::Nothing,
        // DROP, and what is not understood.
        _ => Handling::Forget,
    }
}

const NOT_A_TOOLS: &str = "If these are no tables of gh-ost or pt-online-schema-change, please give the task narrower \
     `shadow-table-rules` and `trash-table-rules` or `online-ddl: false`, and load them anew.";

fn renamed(subject: &TableName, new: &TableName, open: &[StoredChange]) -> Handling {
    let why = format!(
        "it renames {subject} to {new}, which by the rules of online-ddl are tables of an online schema change, and it is \
         not the swap that ends one (RENAME TABLE t TO _t_old, _t_new TO t)"
    );
    Handling::Refuse(why, format!("{}{NOT_A_TOOLS}", known(open, subject)))
}

fn dropped(subject: &TableName, change: &StoredChange) -> Handling {
    let why = format!(
        "it drops {subject} while {} is being made in its place: its rows would be lost at the target",
        change.shadow()
    );
    let workaround = format!(
        "If the shadow table takes its place next, please skip this statement and replace the rename that follows. {}",
        known(std::slice::from_ref(change), &change.shadow())
    );
    Handling::Refuse(why, workaround)
}

/// What the table lacks at the target, for a person who brings it there.
fn known(open: &[StoredChange], shadow: &TableName) -> String {
    let Some(change) = open.iter().find(|c| c.shadow() == *shadow) else { return String::new() };
    let statements: Vec<&str> = change.statements.iter().map(|s| s.sql.as_str()).collect();
    format!("Remembered for {} are [{}]. ", change.real(), statements.join("; "))
}

/// The remembered statements, on the changed table itself, with the modes in which they are read.
pub fn on_real(change: &StoredChange) -> Result<Vec<(DdlStatement, u64)>, Failure> {
    let (shadow, real) = (change.shadow(), change.real());
    let mut statements = Vec::new();
    for stored in &change.statements {
        let broken = |cause: &dyn std::fmt::Display| {
            let message = format!("what is remembered for {real} can't be understood: [{}]", stored.sql);
            Failure::new(Code::CheckpointBroken, message).cause(cause)
        };
        let one = |sql: &str| match parse(sql, SqlMode::default(), &real.schema) {
            Ok(parts) => parts.into_iter().next().ok_or_else(|| broken(&"no statement")),
            Err(error) => Err(broken(&error)),
        };
        let sql = one(&stored.sql)?.rewrite(|name| if *name == shadow { real.clone() } else { name.clone() });
        statements.push((one(&sql)?, stored.mode));
    }
    Ok(statements)
}

/// The changes that a swap brings, as statements on the changed table.
pub fn swap(
    change: &StoredChange,
    real: &TableName,
    effects: &Effects<'_>,
    catalog: &Catalog,
    txn: &TxnId,
    dialect: &Dialect,
    refuse: &dyn Fn(&str) -> Failure,
) -> Result<Vec<DdlStep>, Failure> {
    if change.statements.is_empty() {
        return Err(refuse(&format!(
            "{} was not altered since it was made: this is no schema change, and its rows may be others",
            change.shadow()
        ))
        .workaround("If both tables have the same rows, please skip the statement."));
    }
    let statements = on_real(change)?;
    // Before the swap; what was read at the source may be from after it.
    let of_stream = |t: &StoredTable| t.known_gtids.is_empty() && t.known_file.is_empty();
    let before = catalog.get(real).filter(|t| of_stream(t));
    if let (Some(before), Some(after)) = (before, effects.get(&change.shadow()).filter(of_stream)) {
        let mut expected = before.model()?;
        let mut fits = true;
        for (part, mode) in &statements {
            fits &= expected.apply_alter(part.canonical(), SqlMode::from_bits(*mode)).is_ok();
        }
        if !fits || !same_columns(&expected, &after.model()?) {
            return Err(refuse(&format!(
                "{} is not what {real} becomes by what altered it: one of them was changed otherwise, or not made alike",
                change.shadow()
            ))
            .workaround("Please replace the statement with an ALTER that gives the table its new columns."));
        }
    }
    let mut steps = Vec::new();
    for (ordinal, ((part, _), stored)) in statements.iter().zip(&change.statements).enumerate() {
        if skipped(part, None, &catalog.rules, catalog.get(real))? {
            continue;
        }
        let sql = translate(dialect, &catalog.rules.rewritten(part)?);
        steps.push(step(txn, ordinal, part, sql, objects(part, catalog)?, stored.session.clone()));
    }
    Ok(steps)
}

#[cfg(test)]
mod tests;
