//! Filters and routes the parts of a DDL event, and tracks their effect on the source's definitions.
use dm_proto::error::Code;
use dm_schema::{
    Dialect, TableName,
    ddl::{DdlKind, DdlStatement, Sequences, UnknownDecision},
    quote_identifier,
};
use dm_target::TxnId;

use crate::{
    checkpoint::stored::{PendingDdl, StoredTable},
    failure::Failure,
    tables::catalog::Catalog,
    transaction::assembler::{Statement, Transaction, short},
    translation::translate,
    unit::sync::ddl::{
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
};

/// The workaround for a statement that needs sequences on a target without them.
const NO_SEQUENCES: &str = "Exclude the sequence with `ignore-tables` in the block-allow-list, or skip the statement. If a column \
 default uses the sequence, replace the statement with one without that default: replicated rows carry \
 their own values.";

/// Filters, routes and translates each part of a DDL event, and returns the resulting plan. `included`
/// returns whether a stored definition already includes the event's change.
pub fn plan(
    statement: &Statement,
    catalog: &Catalog,
    txn: &TxnId,
    included: impl Fn(&StoredTable) -> bool,
    dialect: &Dialect,
) -> Result<Plan, Failure> {
    let mut effects = Effects::new(catalog);
    let mut steps = Vec::new();
    let (mut is_cutover, mut updates_online_change) = (false, false);
    let handlings = handlings(&statement.statements, &catalog.rules, catalog.online())?;
    for (ordinal, (part, action)) in statement.statements.iter().zip(handlings).enumerate() {
        let original = (statement.statements.len() == 1).then_some(statement.sql.as_str());
        effects.follow_charset(part);
        if !part.kind.is_ddl() {
            if allowed(part, catalog)? && skipped(part, original, &catalog.rules, None)? {
                continue;
            }
            match part.kind {
                DdlKind::Skip(_) => continue,
                DdlKind::Unknown => match unrecognized(part, statement, catalog, dialect)? {
                    Some(obstacle) => {
                        return Err(refused(&format!(
                            "cannot replicate a statement of an unknown kind: {obstacle}"
                        )));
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
                    if action == Handling::Forget {
                        effects.online_part(part, &action, Vec::new(), statement.sql_mode, &included)?;
                    }
                    continue;
                }
                DdlKind::CreateTableSelect => {
                    return Err(refused(
                        "cannot replicate CREATE TABLE ... SELECT that was logged in statement format",
                    ));
                }
                DdlKind::Unsupported(feature) => return Err(refused(&feature.to_string())),
                _ => return Err(refused("cannot replicate this kind of statement")),
            }
        }
        if statement.garbled
            && part.tables.iter().any(|t| t.to_string().contains(char::REPLACEMENT_CHARACTER))
        {
            return Err(refused(
                "cannot decode the table names in the statement: the client character set is not supported",
            ));
        }
        match action {
            Handling::Ordinary => {}
            Handling::Refuse(obstacle, workaround) => return Err(refused(&obstacle).workaround(workaround)),
            action => {
                if let Handling::CutOver(real) = &action
                    && let Some(change) = effects.change(&part.tables[0])
                {
                    steps = swap(change, real, &effects, catalog, txn, dialect)?;
                    is_cutover = true;
                }
                updates_online_change |= matches!(action, Handling::CutOver(_));
                // The text was not decoded reliably. Stop tracking the change, so that the cutover compares
                // definitions instead.
                let action = match action {
                    Handling::Begin | Handling::Remember if statement.garbled => Handling::Forget,
                    action => action,
                };
                effects.online_part(part, &action, session(statement), statement.sql_mode, &included)?;
                continue;
            }
        }
        if filtered(part, catalog)? {
            continue;
        }
        let before = part.subject().and_then(|s| effects.get(s));
        if skipped(part, original, &catalog.rules, before.as_ref())? {
            // The target stays unchanged, but later rows must be decoded with the source's new definition.
            effects.follow(part, statement.sql_mode, &included);
            continue;
        }
        if part.sequences != Sequences::None && !dialect.is_same() {
            return Err(refused(
                "cannot replicate a statement that uses a sequence: only a MariaDB target supports sequences",
            )
            .workaround(NO_SEQUENCES));
        }
        if statement.garbled {
            return Err(refused("cannot decode the statement: the client character set is not supported"));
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
            // Both names are routed to the same target table, so the target has nothing to rename.
            if !new.only {
                return Err(refused(
                    "cannot replicate a statement that both alters and renames a table whose old and new \
                 names are routed to the same target table",
                ));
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
    updates_online_change |= pending.online.is_some();
    Ok(Plan { keeps: updates_online_change, remembered: is_cutover, ..Plan::new(steps, pending) })
}

/// Returns the changes that a skipped or replaced event has made to the source's definitions. A definition
/// that cannot be updated is removed, and is read from the source when the table's next row arrives.
pub fn left_behind(
    transaction: &Transaction,
    catalog: &Catalog,
    txn: &TxnId,
    included: impl Fn(&StoredTable) -> bool,
) -> PendingDdl {
    let mut effects = Effects::new(catalog);
    let Some(statement) = &transaction.ddl else {
        // The statement was not parsed, so any table whose name occurs in its text may have changed.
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
            // The statement is not recorded for the cutover, but it has changed the shadow table.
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

/// Returns whether the table or database that a statement changes passes the block-allow-list.
fn allowed(part: &DdlStatement, catalog: &Catalog) -> Result<bool, Failure> {
    part.subject().map_or(Ok(false), |s| catalog.rules.target_of(s).map(|t| t.is_some()))
}

/// Returns whether the block-allow-list excludes a statement. Fails for a rename between an included and an
/// excluded name, which has no equivalent on the target.
fn filtered(part: &DdlStatement, catalog: &Catalog) -> Result<bool, Failure> {
    let Some(subject) = part.subject() else { return Ok(false) };
    let out = catalog.rules.target_of(subject)?.is_none();
    if let Some(new) = &part.new_name
        && catalog.rules.target_of(&new.name)?.is_none() != out
    {
        return Err(Failure::new(
            Code::DdlUnparseable,
            format!(
                "cannot replicate a rename that crosses the block-allow-list, which includes only one of the \
             two names: {}",
                short(part.canonical())
            ),
        ));
    }
    Ok(out)
}

/// Returns why a statement of an unknown kind cannot be sent to the target unchanged, or `None` if it can.
fn unrecognized(
    part: &DdlStatement,
    statement: &Statement,
    catalog: &Catalog,
    dialect: &Dialect,
) -> Result<Option<String>, Failure> {
    if statement.garbled {
        return Ok(Some("its client character set is not supported".to_owned()));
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
        (None, UnknownDecision::Stop(reason)) => Ok(Some(reason)),
    }
}
