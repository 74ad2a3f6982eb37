//! DDL events: which statements concern us, their text for the target, what they leave of the definitions.
use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_schema::{
    Dialect, TableName,
    ddl::{DdlKind, DdlStatement, Sequences, UnknownDecision},
    quote_identifier,
};
use dm_target::TxnId;

use crate::{
    failure::Failure,
    transaction::assembler::{Statement, Transaction, short},
    unit::{
        load::translate,
        sync::{
            ddl::{
                plan::{Plan, objects, refused, step},
                planning::{
                    catalog_changes::Effects,
                    databases::for_each_target,
                    event_filter::skipped,
                    extracted_columns::{made_by_hand, moves_values},
                    online::{Handling, handlings, swap},
                },
                session::source::session,
            },
            tables::{
                catalog::Catalog,
                stored::{PendingDdl, StoredTable},
            },
        },
    },
};

/// For sequences and what depends on them, at a target that has none.
const NO_SEQUENCES: &str = "Please leave the sequence out with `ignore-tables` of the block-allow-list, or skip the statement. Where a column takes its \
     values from one, replace the statement with one without that default: rows bring their values.";

/// Splits, filters and routes one event.
pub fn plan(
    statement: &Statement,
    catalog: &Catalog,
    txn: &TxnId,
    end: &BinlogPosition,
    included: impl Fn(&StoredTable) -> bool,
    dialect: &Dialect,
) -> Result<Plan, Failure> {
    let mut effects = Effects::new(catalog);
    let mut steps = Vec::new();
    let (mut remembered, mut keeps) = (false, false);
    let handlings = handlings(&statement.statements, &catalog.rules, catalog.online())?;
    for (ordinal, (part, handling)) in statement.statements.iter().zip(handlings).enumerate() {
        let refuse = |what: &str| refused(statement, end, what);
        let original = (statement.statements.len() == 1).then_some(statement.sql.as_str());
        effects.follow_charset(part);
        if !part.kind.is_ddl() {
            if allowed(part, catalog)? && skipped(part, original, &catalog.rules, None)? {
                continue;
            }
            match part.kind {
                DdlKind::Skip(_) => continue,
                DdlKind::Unknown => match unrecognized(part, statement, catalog, dialect)? {
                    Some(why) => {
                        return Err(refuse(&format!("this statement is not known, and {why}")));
                    }
                    None => {
                        let mut session = session(statement);
                        if !statement.schema.is_empty() {
                            session.push(format!("USE {}", quote_identifier(&statement.schema)));
                        }
                        let sql = part.canonical().to_owned();
                        steps.push(step(txn, ordinal, part, sql, Vec::new(), session));
                        continue;
                    }
                },
                _ if !part.tables.is_empty() && filtered(part, catalog)? => {
                    if handling == Handling::Forget {
                        effects.online_part(part, &handling, Vec::new(), statement.sql_mode, &included)?;
                    }
                    continue;
                }
                DdlKind::CreateTableSelect => {
                    return Err(refuse("CREATE TABLE .. SELECT as a statement can't be replicated"));
                }
                DdlKind::Unsupported(what) => return Err(refuse(what)),
                _ => return Err(refuse("this statement can't be replicated")),
            }
        }
        if statement.garbled
            && part.tables.iter().any(|t| t.to_string().contains(char::REPLACEMENT_CHARACTER))
        {
            return Err(refuse("its names are in a character set that can't be read"));
        }
        match handling {
            Handling::Ordinary => {}
            Handling::Refuse(why, workaround) => return Err(refuse(&why).workaround(workaround)),
            handling => {
                if let Handling::CutOver(real) = &handling
                    && let Some(change) = effects.change(&part.tables[0])
                {
                    steps = swap(change, real, &effects, catalog, txn, dialect, &refuse)?;
                    remembered = true;
                }
                keeps |= matches!(handling, Handling::CutOver(_));
                // Its text is not certain: the swap compares definitions.
                let handling = match handling {
                    Handling::Begin | Handling::Remember if statement.garbled => Handling::Forget,
                    handling => handling,
                };
                effects.online_part(part, &handling, session(statement), statement.sql_mode, &included)?;
                continue;
            }
        }
        if filtered(part, catalog)? {
            continue;
        }
        let before = part.subject().and_then(|s| effects.get(s));
        if skipped(part, original, &catalog.rules, before.as_ref())? {
            // The target stays; the rows that follow are of the table that the source has now.
            effects.follow(part, statement.sql_mode, &included);
            continue;
        }
        if part.sequences != Sequences::None && !dialect.is_same() {
            return Err(refuse("only a MariaDB target has sequences").workaround(NO_SEQUENCES));
        }
        if statement.garbled {
            return Err(refuse("it is in a character set that can't be read"));
        }
        if let Some(failure) = moves_values(part, catalog)? {
            return Err(failure);
        }
        if made_by_hand(part, catalog)? {
            effects.apply(part, statement.sql_mode, &included)?;
            continue;
        }
        if let Some(database) = part.subject().filter(|s| s.is_schema()) {
            let session = session(statement);
            steps.extend(for_each_target(part, database, catalog, txn, dialect, &session)?);
            effects.apply(part, statement.sql_mode, &included)?;
            continue;
        }
        let subject_target = part.subject().map_or(Ok(None), |s| catalog.rules.target_of(s))?;
        if let Some(new) = &part.new_name
            && catalog.rules.target_of(&new.name)? == subject_target
        {
            // A shard's new name, which leads to the same table.
            if !new.only {
                return Err(refuse("it renames a table that keeps its name at the target, and does more"));
            }
            effects.apply(part, statement.sql_mode, &included)?;
            continue;
        }
        let sql = catalog.rules.rewritten(part)?;
        let sql = translate(dialect, &sql);
        let session = session(statement);
        steps.push(step(txn, ordinal, part, sql, objects(part, catalog)?, session));
        effects.apply(part, statement.sql_mode, &included)?;
    }
    let pending = effects.pending(txn);
    keeps |= pending.online.is_some();
    Ok(Plan { keeps, remembered, ..Plan::new(steps, pending) })
}

/// What an event leaves behind at the source that is not executed at the target as it stands. What can't be followed is
/// looked up when rows come.
pub fn left_behind(
    transaction: &Transaction,
    catalog: &Catalog,
    txn: &TxnId,
    included: impl Fn(&StoredTable) -> bool,
) -> PendingDdl {
    let mut effects = Effects::new(catalog);
    let Some(statement) = &transaction.ddl else {
        // Not understood: every table whose name stands somewhere in it may be another one now.
        let text = transaction.passed.to_lowercase();
        for name in catalog.names().filter(|n| !text.is_empty() && text.contains(&n.table.to_lowercase())) {
            effects.remove(name);
        }
        for change in catalog.online().iter().filter(|c| text.contains(&c.table.to_lowercase())) {
            effects.forget(&change.shadow());
        }
        return effects.pending(txn);
    };
    let handlings = handlings(&statement.statements, &catalog.rules, catalog.online()).unwrap_or_default();
    for (number, part) in statement.statements.iter().enumerate().filter(|(_, p)| p.kind.is_ddl()) {
        effects.follow_charset(part);
        match handlings.get(number) {
            // It is not remembered, but it has changed the shadow.
            None | Some(Handling::Ordinary | Handling::Remember) => {}
            Some(Handling::Refuse(..)) => {
                if let Some(subject) = part.subject() {
                    effects.forget(subject);
                }
            }
            Some(handling) => {
                if effects.online_part(part, handling, Vec::new(), statement.sql_mode, &included).is_ok() {
                    continue;
                }
            }
        }
        effects.follow(part, statement.sql_mode, &included);
    }
    effects.pending(txn)
}

/// Its subject passes the block-allow-list.
fn allowed(part: &DdlStatement, catalog: &Catalog) -> Result<bool, Failure> {
    part.subject().map_or(Ok(false), |s| catalog.rules.target_of(s).map(|t| t.is_some()))
}

/// All of it is filtered out, or nothing; a mixture has no meaning at the target.
fn filtered(part: &DdlStatement, catalog: &Catalog) -> Result<bool, Failure> {
    let Some(subject) = part.subject() else { return Ok(false) };
    let out = catalog.rules.target_of(subject)?.is_none();
    if let Some(new) = &part.new_name
        && catalog.rules.target_of(&new.name)?.is_none() != out
    {
        return Err(Failure::new(
            Code::DdlUnparseable,
            format!("a rename crosses the block-allow-list: {}", short(part.canonical())),
        ));
    }
    Ok(out)
}

/// Why a statement without a name can't be passed on; None where it can.
fn unrecognized(
    part: &DdlStatement,
    statement: &Statement,
    catalog: &Catalog,
    dialect: &Dialect,
) -> Result<Option<String>, Failure> {
    if statement.garbled {
        return Ok(Some("it is in a character set that can't be read".to_owned()));
    }
    let mut failure = None;
    let targets = |name: &TableName| match name.is_schema() {
        true => catalog.rules.databases(name),
        false => catalog.rules.target_of(name).map(|target| target.into_iter().collect()),
    };
    let kept = |name: &TableName| match targets(name) {
        Ok(targets) => targets == std::slice::from_ref(name),
        Err(error) => {
            failure = Some(error);
            false
        }
    };
    let decision = part.decide_unknown(&statement.schema, dialect.is_same(), kept);
    match (failure, decision) {
        (Some(failure), _) => Err(failure),
        (None, UnknownDecision::PassThrough) => Ok(None),
        (None, UnknownDecision::Stop(why)) => Ok(Some(why)),
    }
}
